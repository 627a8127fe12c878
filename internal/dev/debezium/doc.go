// Package debezium tests kafkafeed against a Kafka broker, a Connect worker with Debezium, PostgreSQL and MySQL, all on
// loopback. It also runs pgfeed beside such a connector.
//
// It needs Java 17 and Maven, which downloads the programs in pom.xml. MYSQLTEST_SERVER must name a mysqld.
//
// With -record, the events of package debeziumcases are written to the testdata of kafkafeed, whose tests replay them
// without Java.
package debezium
