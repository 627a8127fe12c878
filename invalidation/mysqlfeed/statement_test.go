package mysqlfeed

import "testing"

func TestStatement_Classification(t *testing.T) {
	products := tableName{"shop", "Products"}
	for text, want := range map[string]string{
		"TRUNCATE products":                                           "table",
		"--\nALTER TABLE products\n DROP role":                        "table",
		"--\r\n-- why\r\n--\r\nCREATE TABLE other (id INT)":           "none",
		"CREATE TABLE fields (`select` ENUM('it''s', 'select'))":      "none",
		"ANALYZE TABLE products":                                      "none",
		"ANALYZE UPDATE other SET a = 1":                              "all",
		"truncate`products`":                                          "table",
		"-- why\n# how\nDROP TABLE a,products":                        "table",
		"/*!40000 ALTER TABLE products DISABLE KEYS */":               "table",
		"/*M!100000 ALTER*/ TABLE /*!50000products*/ x":               "table",
		"DROP DATABASE IF EXISTS `shop`":                              "table",
		"CREATE OR REPLACE DATABASE shop":                             "table",
		"CREATE OR REPLACE TABLE products (id INT)":                   "table",
		"CREATE TABLE IF NOT EXISTS products (id INT)":                "none",
		"CREATE TABLE copy LIKE products":                             "none",
		"CREATE TABLE IF NOT EXISTS products SELECT 1":                "all",
		"DROP DATABASE shop2":                                         "none",
		"ALTER TABLE products_old ADD old_products INT":               "none",
		"CREATE UNIQUE INDEX i ON products (a)":                       "none",
		"CREATE DEFINER=`a`@`b` PROCEDURE p() DO products":            "none",
		"ROLLBACK TO `products`":                                      "none",
		"INSERT INTO mysql.rds_heartbeat2(id) values (1)":             "none",
		"/* GRANT */ UPDATE other SET a = 1":                          "all",
		"CREATE TABLE other AS SELECT f()":                            "all",
		"SELECT `shop`.`f`()":                                         "all",
		"WITH a AS (SELECT 1) DELETE FROM products":                   "all",
		"SET STATEMENT sql_mode='' FOR TRUNCATE products":             "table",
		"SET STATEMENT a=1, b = 2 FOR UPDATE other SET a = 1":         "all",
		"SET STATEMENT a=' FOR GRANT ' FOR DELETE FROM other":         "all",
		"CREATE ALGORITHM=UNDEFINED VIEW v AS SELECT * FROM products": "none",
		"": "all",
	} {
		s, got := parseStatement(text, "shop"), "none"
		if s.changesRows {
			got = "all"
		} else if s.definesTables && !s.onlyCreates && s.mentions(products) {
			got = "table"
		}
		if got != want {
			t.Errorf("%s invalidates %s, want %s", text, got, want)
		}
	}
	if !parseStatement("SET STATEMENT a='x y' FOR ALTER TABLE products ADD b INT", "shop").definesTables {
		t.Error("an unknown statement does not count as DDL")
	}
	if s := parseStatement("TRUNCATE products", "other"); s.mentions(products) || !s.mentions(tableName{"other", "größe"}) {
		t.Error("the default database or the client's character set is ignored")
	}
}
