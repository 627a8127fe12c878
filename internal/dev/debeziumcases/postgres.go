package debeziumcases

import "strings"

const (
	users       = "CREATE TABLE users (id BIGINT PRIMARY KEY, email VARCHAR(20) NOT NULL, name VARCHAR(20));"
	fullUsers   = users + "ALTER TABLE users REPLICA IDENTITY FULL;"
	insert      = "INSERT INTO users (id, email, name) VALUES (1, 'a', 'x')"
	changeName  = "UPDATE users SET name = 'y'"
	changeEmail = "UPDATE users SET email = 'b'"
	changeID    = "UPDATE users SET id = 2"
	remove      = "DELETE FROM users"
	truncate    = "TRUNCATE users"

	needsOldRow = "does not provide the old value"
)

// wholeRows are the steps of a table whose events have the whole old row.
var wholeRows = []Step{
	{},
	{SQL: insert, Want: "1 a"},
	{SQL: changeName, Want: "1 a"},
	{SQL: changeEmail, Want: "1 a b"},
	{SQL: changeID, Want: "1 2 b"},
	{SQL: remove, Want: "2 b"},
	{SQL: truncate, Want: everything},
}

// keysOnly are the steps of a table with the default replica identity.
var keysOnly = []Step{
	{},
	{SQL: insert, Want: "1 a"},
	{SQL: remove, Want: "1 a b c", Finding: needsOldRow},
	{SQL: insert, Want: "1 a"},
	{SQL: changeEmail, Want: "1 a b c"},
	{SQL: changeID, Want: "1 2 a b c"},
	{SQL: remove, Want: "2 a b c"},
	{SQL: truncate, Want: everything},
}

func postgresCases() []Case {
	return []Case{
		{Name: "full identity", Setup: fullUsers, Steps: wholeRows},
		{Name: "full identity without schemas", Setup: fullUsers, Connector: settings(noSchemas), Steps: wholeRows},
		{Name: "default identity", Setup: users, Steps: keysOnly},
		{Name: "default identity without schemas", Setup: users, Connector: settings(noSchemas), Steps: keysOnly},
		{Name: "cloud events", Setup: fullUsers, Connector: settings(cloudEvents), Steps: wholeRows},
		{Name: "cloud events without schemas", Setup: users, Connector: settings(cloudEvents, noSchemas, "value.converter.json.schemas.enable=false"), Steps: keysOnly},
		{
			Name: "index identity", Connector: settings(noSchemas),
			Setup: users + "ALTER TABLE users ADD owner INT NOT NULL DEFAULT 7; CREATE UNIQUE INDEX i ON users (id, owner); ALTER TABLE users REPLICA IDENTITY USING INDEX i",
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a"},
				{SQL: "UPDATE users SET owner = 8, email = 'b'", Want: "1 a b c", Finding: needsOldRow},
				{SQL: "UPDATE users SET email = 'a'", Want: "1 a b c"},
				{SQL: "UPDATE users SET owner = 9, email = 'b'", Want: "1 a b c"},
				{SQL: remove, Want: "1 a b c"},
			},
		},
		{
			// The update has the same events as under REPLICA IDENTITY FULL.
			Name: "index identity with nulls",
			Setup: `CREATE TABLE users (id BIGINT PRIMARY KEY, email TEXT, owner INT NOT NULL);
				CREATE UNIQUE INDEX i ON users (id, owner); ALTER TABLE users REPLICA IDENTITY USING INDEX i`,
			Steps: []Step{
				{},
				{SQL: "INSERT INTO users VALUES (1, 'a', 7), (2, NULL, 7)", Want: "1 2 a"},
				{SQL: "UPDATE users SET owner = 8 WHERE id = 2", Want: "2"},
				{SQL: "UPDATE users SET owner = 8, email = 'b' WHERE id = 1", Want: "1 a b c"},
				{SQL: "DELETE FROM users WHERE id = 1", Want: "1 a b c"},
			},
		},
		{
			Name: "full identity after zeros", Connector: settings(noSchemas),
			Setup: "CREATE TABLE users (id BIGINT PRIMARY KEY, email TEXT, n INT, note TEXT); ALTER TABLE users REPLICA IDENTITY FULL",
			Steps: []Step{
				{},
				{SQL: "INSERT INTO users VALUES (1, NULL, 0), (2, 'b', 1)", Want: "1 2 b"},
				{SQL: "UPDATE users SET n = 1 WHERE id = 1", Want: "1 a b c"},
				{SQL: "UPDATE users SET n = 3, note = 'x' WHERE id = 2", Want: "2 b"},
				{SQL: "DELETE FROM users WHERE id = 1", Want: "1"},
			},
		},
		{Name: "column default", Setup: users + emailDefault, Steps: keysOnly},
		{
			// Only the update reveals that the default in the old row of a delete is a filler.
			Name: "column default without schemas", Setup: users + emailDefault, Connector: settings(noSchemas),
			Steps: []Step{{}, {SQL: insert, Want: "1 a"}, {SQL: changeEmail, Want: "1 a b c"}, {SQL: remove, Want: "1 a b c"}},
		},
		{
			Name: "null with full identity", Setup: fullUsers + "ALTER TABLE users ALTER email DROP NOT NULL",
			Steps: []Step{
				{},
				{SQL: "INSERT INTO users VALUES (1, NULL, 'x')", Want: "1"},
				{SQL: "UPDATE users SET email = 'b', name = 'y'", Want: "1 b"},
			},
		},
		{
			Name: "nulls", Connector: settings(noSchemas),
			Setup: fullUsers + "ALTER TABLE users ALTER email DROP NOT NULL, ALTER email SET DEFAULT 'c'",
			Steps: []Step{
				{},
				{SQL: "INSERT INTO users VALUES (1, NULL, 'x')", Want: "1"},
				{SQL: changeName, Want: "1"},
				{SQL: changeEmail, Want: "1 b"},
				{SQL: "UPDATE users SET email = NULL", Want: "1 b"},
				{SQL: remove, Want: "1"},
			},
		},
		{
			Name: "fillers", Connector: settings(noSchemas),
			Setup: `CREATE TYPE mood AS ENUM ('good'); CREATE TABLE users (id BIGINT PRIMARY KEY, n INT NOT NULL, f FLOAT NOT NULL, d NUMERIC(9,2) NOT NULL, v NUMERIC NOT NULL,
				b BOOL NOT NULL, raw BYTEA NOT NULL, u UUID NOT NULL, j JSONB NOT NULL, a INT[] NOT NULL, day DATE NOT NULL, t TIMESTAMPTZ NOT NULL, ts TIMESTAMP NOT NULL,
				tz TIMETZ NOT NULL, i INTERVAL NOT NULL, m mood NOT NULL, ip INET NOT NULL, cash MONEY NOT NULL, bits BIT(9) NOT NULL, p POINT NOT NULL, r INT4RANGE NOT NULL, x XML NOT NULL)`,
			Rules: rulesOf(fillerColumns),
			Steps: []Step{
				{},
				{SQL: `INSERT INTO users VALUES (1, 1, 1, 1, 1, true, 'x', gen_random_uuid(), '[1]', '{1}', now(), now(), now(), now(), '1s', 'good', '::1', 1, '111111111', '1,1', '[1,2]', '<a/>')`, Want: "1"},
				{SQL: remove, Want: "1 " + fillerColumns},
			},
		},
		{
			Name: "toast", Connector: settings(noSchemas),
			Setup: `CREATE EXTENSION hstore; CREATE TABLE users (id BIGINT PRIMARY KEY, name TEXT, t TEXT, raw BYTEA, j JSONB, ts TEXT[], ns INT[], ls BIGINT[], us UUID[], h HSTORE, x XML, js JSONB[], ds DATE[], bs BYTEA[]);` +
				external(toastColumns),
			Rules: rulesOf(toastColumns),
			Steps: []Step{
				{SQL: `INSERT INTO users SELECT 1, 'x', s, s::bytea, to_jsonb(s), ARRAY[s], array_fill(1, '{600}'), array_fill(1, '{300}'), array_fill(gen_random_uuid(), '{150}'), hstore('k', s), s::xml,
					ARRAY[to_jsonb(s)], array_fill(now()::date, '{600}'), ARRAY[s::bytea] FROM repeat('x', 2100) s`, Want: "1 2 3 " + toastColumns},
				{SQL: changeName, Want: "1 " + toastColumns},
				{SQL: changeID, Want: "1 2 " + toastColumns},
			},
		},
		{
			Name: "toast with full identity", Connector: settings(noSchemas),
			Setup: fullUsers + "ALTER TABLE users ALTER email TYPE TEXT;" + external("email"),
			Steps: []Step{
				{},
				{SQL: "INSERT INTO users VALUES (1, repeat('x', 2100), 'x')", Want: "1"},
				{SQL: changeName, Want: "1"},
				{SQL: changeEmail, Want: "1 b"},
			},
		},
		decimals("decimals", "", "NUMERIC(9, 2)", "1 11 21"),
		decimals("decimals without schemas", noSchemas, "NUMERIC(9)", "1 11 21"),
		decimals("decimals as strings", noSchemas+" decimal.handling.mode=string", "NUMERIC(9, 2)", "1 11 13 21"),
		decimals("decimals as doubles", noSchemas+" decimal.handling.mode=double", "NUMERIC(9, 2)", "1 2 3 11 13 21 23"),
		{
			Name: "flattened", Setup: fullUsers, Connector: settings(flattened, noSchemas),
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a b c"},
				{SQL: changeID, Want: "1 2 a b c"},
				{SQL: remove, Want: "2 a b c"},
				{SQL: truncate},
			},
		},
		{
			Name: "flattened with fields", Setup: users,
			Connector: settings(flattened, "transforms.unwrap.delete.tombstone.handling.mode=rewrite transforms.unwrap.add.fields=op,table"),
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a"},
				{SQL: changeEmail, Want: "1 a b c"},
				{SQL: changeID, Want: "1 2 a b c"},
				{SQL: remove, Want: "2 a b c"},
			},
		},
		{
			Name: "flattened without deletes", Setup: users, Connector: settings(flattened, noSchemas, "transforms.unwrap.delete.tombstone.handling.mode=drop"),
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a b c"},
				{SQL: remove, Finding: "no sign of deletes"},
			},
		},
		{
			Name: "snapshots", Setup: fullUsers + "CREATE TABLE signals (id TEXT PRIMARY KEY, type TEXT, data TEXT)",
			Connector: settings(noSchemas, "signal.data.collection=public.signals"),
			Steps: []Step{
				{SQL: insert + ", (2, 'b', 'x')", Want: everything},
				{SQL: signal("incremental"), Awaits: `"after":{"id":2`, Want: "1 2 a b"},
				{SQL: signal("blocking"), Awaits: `"after":{"id":2`, Want: everything},
				{SQL: "DELETE FROM users WHERE id = 1", Want: "1 a"},
			},
		},
		{
			Name: "other records", Setup: fullUsers, Topics: []string{"PREFIX.public.users", "PREFIX.transaction", "PREFIX.message", "__debezium-heartbeat.PREFIX"},
			Connector: settings(noSchemas, "provide.transaction.metadata=true"),
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a"},
				{SQL: "SELECT pg_logical_emit_message(true, 'note', 'text')"},
			},
		},
		{
			Name: "partitions", Setup: partitioned, Topics: partitionTopics, Connector: settings(noSchemas),
			TableOf: func(name string) string { return strings.TrimRight(name, "_12") },
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a"},
				{SQL: changeID, Want: "1 2 a"},
				{SQL: "TRUNCATE users_2", Want: everything},
			},
		},
		{
			Name: "partitions without TableOf", Setup: partitioned, Topics: partitionTopics, Connector: settings(noSchemas),
			Steps: []Step{{}, {SQL: insert, Want: "1 a", Finding: "users_1 looks like a partition of users"}},
		},
		{
			Name: "partitions through their root", Setup: partitioned + "ALTER TABLE users REPLICA IDENTITY FULL", Connector: settings(noSchemas, "publish.via.partition.root=true"),
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a"},
				{SQL: changeID, Want: "1 2 a"},
				{SQL: truncate, Want: everything},
			},
		},
		{
			Name: "routed topic", Setup: fullUsers, Topics: []string{"PREFIX.all"},
			Connector: settings(noSchemas, `transforms=route transforms.route.type=io.debezium.transforms.ToLogicalTopicRouter
				transforms.route.topic.regex=(\w+)\.public\.users transforms.route.topic.replacement=$1.all`),
			Steps: wholeRows,
		},
		{
			Name: "custom key", Setup: users, Connector: settings(noSchemas, customKey),
			Steps: []Step{
				{},
				{SQL: insert, Want: "1 a"},
				{SQL: changeEmail, Want: everything, Finding: "Config.PrimaryKeys"},
				{SQL: changeID, Want: everything},
				{SQL: remove, Want: everything},
			},
		},
		{Name: "declared custom key", Setup: users, Connector: settings(noSchemas, customKey), PrimaryKeys: map[string][]string{"users": {"id"}}, Steps: keysOnly},
		{Name: "custom key with full identity", Setup: fullUsers, Connector: settings(noSchemas, customKey), Steps: wholeRows},
		{
			Name: "no primary key", Setup: fullUsers + "ALTER TABLE users DROP CONSTRAINT users_pkey", Connector: settings(noSchemas), Steps: wholeRows,
		},
		{
			Name: "excluded column", Setup: fullUsers, Connector: settings(noSchemas, "column.exclude.list=public.users.email"),
			Steps: []Step{{}, {SQL: insert, Want: "1 a b c", Finding: `column "email"`}},
		},
	}
}

const (
	customKey    = "message.key.columns=public.users:email"
	emailDefault = "ALTER TABLE users ALTER email SET DEFAULT 'none'"

	fillerColumns = "n f d v b raw u j a day t ts tz i m ip cash bits p r x"
	toastColumns  = "t raw j ts ns ls us h x js ds bs"
)

// rulesOf returns ByID, and a rule for each column with the column's name as its only key.
func rulesOf(columns string) []Rule {
	rules := []Rule{ByID}
	for _, column := range strings.Fields(columns) {
		rules = append(rules, Rule{Column: column, Keys: column})
	}
	return rules
}

const partitioned = `CREATE TABLE users (id BIGINT PRIMARY KEY, email TEXT NOT NULL, name TEXT) PARTITION BY LIST (id);
	CREATE TABLE users_1 PARTITION OF users FOR VALUES IN (1); ALTER TABLE users_1 REPLICA IDENTITY FULL;
	CREATE TABLE users_2 PARTITION OF users FOR VALUES IN (2); ALTER TABLE users_2 REPLICA IDENTITY FULL;`

var partitionTopics = []string{"PREFIX.public.users_1", "PREFIX.public.users_2"}

// external returns SQL that makes PostgreSQL store large values of the columns out of line, without compression.
func external(columns string) string {
	return "ALTER TABLE users ALTER " + strings.Join(strings.Fields(columns), " SET STORAGE EXTERNAL, ALTER ") + " SET STORAGE EXTERNAL"
}

// signal returns SQL that requests a kind of snapshot.
func signal(kind string) string {
	return `INSERT INTO signals VALUES ('` + kind + `', 'execute-snapshot', '{"type": "` + kind + `", "data-collections": ["public.users"]}')`
}

// decimals has keys with a scale of 0, of a given type, and with a scale for each value.
func decimals(name, connector, scaled, want string) Case {
	return Case{
		Name: name, Setup: "CREATE TABLE users (id NUMERIC(20) PRIMARY KEY, scaled " + scaled + ", free NUMERIC)", Connector: settings(connector),
		Rules: []Rule{ByID, {"scaled", true, "11 13"}, {"free", true, "21 23"}},
		Steps: []Step{{}, {SQL: "INSERT INTO users VALUES (1, 11, 21)", Want: want}},
	}
}
