package debeziumcases

func mySQLCases() []Case {
	return []Case{
		{Name: "mysql", MySQL: true, Setup: users, Steps: wholeRows},
		{Name: "mysql without schemas", MySQL: true, Setup: users + "ALTER TABLE users RENAME COLUMN email TO Email", Connector: settings(noSchemas), Steps: wholeRows},
		{
			Name: "mysql schema changes", MySQL: true, Setup: users, Topics: []string{"PREFIX.shop.users", "PREFIX"}, Connector: settings(noSchemas),
			Steps: []Step{
				{SQL: insert, Want: everything},
				{SQL: "ALTER TABLE users ADD note TEXT, ALGORITHM = COPY", Want: everything},
				{SQL: "CREATE TABLE IF NOT EXISTS users (id INT); CREATE TABLE other LIKE users"},
				{SQL: "RENAME TABLE users TO former, other TO users", Want: everything},
				{SQL: "RENAME TABLE users TO other", Want: everything},
				{SQL: "RENAME TABLE former TO users", Want: everything},
				{SQL: "ALTER TABLE users RENAME former", Want: everything},
				{SQL: "ALTER TABLE former RENAME users", Want: everything},
				{SQL: "ALTER TABLE other PARTITION BY HASH (id) PARTITIONS 1"},
				{SQL: "ALTER TABLE other EXCHANGE PARTITION p0 WITH TABLE users", Want: everything},
				{SQL: "DROP TABLE other"},
				{SQL: "DROP TABLE users", Want: everything},
			},
		},
		{
			Name: "mysql unsigned", MySQL: true, Setup: "CREATE TABLE users (id BIGINT UNSIGNED PRIMARY KEY)", Connector: settings(noSchemas, "bigint.unsigned.handling.mode=precise"),
			Rules: []Rule{{"id", true, "1 3 200"}},
			Steps: []Step{{}, {SQL: "INSERT INTO users VALUES (1), (200)", Want: "1 200"}},
		},
	}
}
