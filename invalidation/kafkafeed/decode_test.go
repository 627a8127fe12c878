package kafkafeed

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

type sinkSource chan *feed.Sink

func (s sinkSource) Stream(ctx context.Context, sink *feed.Sink) error {
	s <- sink
	<-ctx.Done()
	return nil
}

func envelope(op, before, after, source string) string {
	return fmt.Sprintf(`{"op":%q,"before":%s,"after":%s,"source":{"db":"shop","schema":"public","table":"users"%s}}`, op, before, after, source)
}

// Each case lists the entries that its last record invalidates: 1 and 2 by ID, a and b by email.
func TestDecoder_MapsRecordsToEntries(t *testing.T) {
	const row, null = `{"id":1,"email":"a"}`, "null"
	const decimalID = `{"fields":[{"field":"after","fields":[{"field":"id","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}}]}]}`
	insert := envelope("c", null, row, "")
	withID := func(id string) string { return envelope("c", null, `{"email":"a","id":`+id+`}`, "") }
	read := func(marker string) string { return envelope("r", null, row, `,"snapshot":`+marker) }
	cloudEvent := func(attributes, data string) string {
		return `{"id":"2","specversion":"1.0","source":"/debezium/postgresql/shop","type":"io.debezium.connector.postgresql.DataChangeEvent",` + attributes + `"data":` + data + `}`
	}
	const attributes, moved = `"iodebeziumop":"u","iodebeziumdb":"shop","iodebeziumschema":"public","iodebeziumtable":"users",`, `{"before":{"id":1,"email":"b"},"after":` + row + `}`
	of := func(table string) string { return strings.Replace(insert, `"users"`, `"`+table+`"`, 1) }
	unknownOld := func(email string) []string {
		return []string{envelope("u", `{"id":1,"name":"x","email":`+email+`}`, row, "")}
	}
	for name, tc := range map[string]struct {
		values        []string
		want, finding string
	}{
		"all matching rules":                   {[]string{insert}, "1a", "the rule for Users has matched no event"},
		"update without old row":               {[]string{envelope("u", null, row, "")}, "1ab", ""},
		"unchanged TOAST value":                {[]string{envelope("u", row, `{"id":1,"email":"`+unavailable+`"}`, "")}, "1a", ""},
		"delete":                               {[]string{envelope("d", row, null, "")}, "1a", ""},
		"delete without old row":               {[]string{envelope("d", null, null, "")}, "1ab", ""},
		"delete with placeholder":              {[]string{envelope("d", `{"id":1,"email":""}`, null, "")}, "1ab", ""},
		"delete with default":                  {[]string{envelope("u", null, row, ""), envelope("d", `{"id":1,"email":"none"}`, null, "")}, "1ab", ""},
		"tombstone after delete":               {[]string{envelope("d", row, null, ""), ""}, "", ""},
		"update with placeholder":              {[]string{envelope("u", `{"id":1,"email":""}`, row, "")}, "1ab", ""},
		"identity lowered":                     {[]string{envelope("u", row, row, ""), envelope("d", `{"id":1,"email":""}`, null, "")}, "1ab", ""},
		"routed tombstone":                     {[]string{`{"id":1,"email":"a","__table":"users"}`, ""}, "1ab", ""},
		"routed with schema":                   {[]string{`{"id":1,"email":"a","__table":"users","__schema":"public"}`}, "1ab", ""},
		"tombstone alone":                      {[]string{""}, "1ab", ""},
		"snapshot continues":                   {[]string{read(`"first"`), read("true")}, "1a", ""},
		"snapshot repeated":                    {[]string{read(`"last"`), read("true")}, "12ab", ""},
		"snapshot restarted":                   {[]string{read("true"), read(`"first"`)}, "12ab", ""},
		"snapshot at new position":             {[]string{read(`true,"lsn":1`), read(`true,"lsn":2`)}, "12ab", ""},
		"incremental snapshot":                 {[]string{read(`"incremental"`)}, "1a", ""},
		"flattened":                            {[]string{row}, "1ab", "no sign of deletes"},
		"flattened insert":                     {[]string{`{"id":1,"email":"a","__op":"c"}`}, "1a", ""},
		"flattened delete":                     {[]string{`{"id":1,"email":"","__deleted":"true"}`}, "1ab", ""},
		"registry header":                      {[]string{"\x00\x00\x00\x00{" + insert}, "1a", ""},
		"heartbeat":                            {[]string{`{"ts_ms":1}`}, "", ""},
		"transaction metadata":                 {[]string{`{"status":"BEGIN","id":"1","event_count":null,"data_collections":null}`}, "", ""},
		"decimal":                              {[]string{withID(`"AQ=="`)}, "1a", ""},
		"decimal with schema":                  {[]string{`{"schema":` + decimalID + `,"payload":` + withID(`"ZA=="`) + `}`}, "1a", ""},
		"variable-scale decimal":               {[]string{withID(`{"scale":1,"value":"Cg=="}`)}, "1a", ""},
		"fractional decimal":                   {[]string{withID(`{"scale":1,"value":"AQ=="}`)}, "12a", ""},
		"unknown operation":                    {[]string{envelope("x", null, null, "")}, "12ab", ""},
		"CloudEvent":                           {[]string{cloudEvent(attributes, moved)}, "1ab", ""},
		"CloudEvent insert":                    {[]string{cloudEvent(strings.Replace(attributes, `"u"`, `"c"`, 1), `{"after":`+row+`}`)}, "1a", ""},
		"CloudEvent with schema":               {[]string{cloudEvent(attributes, `{"schema":{},"payload":{"before":`+row+`,"after":`+row+`}}`)}, "1a", ""},
		"CloudEvent with Avro data":            {[]string{cloudEvent(attributes, `"AAAAAAEAAgICAg=="`)}, "12ab", "Config.Decode"},
		"CloudEvent without attributes":        {[]string{cloudEvent("", moved)}, "12ab", "Config.Decode"},
		"CloudEvent in binary mode":            {[]string{moved}, "12ab", "Config.Decode"},
		"unknown envelope":                     {[]string{`{"id":2,"data":` + row + `}`}, "12ab", "Config.Decode"},
		"custom key, update":                   {[]string{envelope("u", null, row, "")}, "12ab", "Config.PrimaryKeys"},
		"custom key, delete":                   {[]string{envelope("d", `{"id":1,"email":""}`, null, "")}, "12ab", "Config.PrimaryKeys"},
		"custom key, flattened":                {[]string{row}, "12ab", "Config.PrimaryKeys"},
		"custom key, tombstone":                {[]string{insert, ""}, "12ab", "Config.PrimaryKeys"},
		"custom key, whole old row":            {[]string{envelope("u", row, row, "")}, "1a", ""},
		"custom key declared, update":          {[]string{envelope("u", null, row, "")}, "1ab", "REPLICA IDENTITY FULL"},
		"custom key declared, new ID":          {[]string{envelope("u", `{"id":2,"email":""}`, row, "")}, "12ab", ""},
		"custom key declared, delete":          {[]string{envelope("d", `{"id":1,"email":""}`, null, "")}, "1ab", ""},
		"custom key declared, misspelled":      {[]string{envelope("u", null, `{"ID":1,"email":"a"}`, "")}, "12ab", "check Config.PrimaryKeys"},
		"custom key named like an ID":          {[]string{envelope("u", null, `{"id":1,"user_id":2,"email":"a"}`, "")}, "12ab", "Config.PrimaryKeys"},
		"flattened with a column named before": {[]string{`{"id":1,"email":"a","before":{},"__op":"c"}`}, "1a", ""},
		"unrelated table with a digit":         {[]string{of("users_2fa")}, "", ""},
		"ignored table with a rule":            {[]string{insert}, "1a", ""},
		"TableOf panics":                       {[]string{of("unexpected")}, "1a", "Config.TableOf failed for unexpected"},
		"likely partition":                     {[]string{of("users_2026_12")}, "1a", "users_2026_12 looks like a partition of users"},
		"possible partition":                   {[]string{of("users_eu")}, "", "map it in Config.TableOf"},
		"mapped partition":                     {[]string{of("archive")}, "1a", ""},
		"ignored table":                        {[]string{of("users_1")}, "", ""},
		"unavailable text":                     {unknownOld(`"` + unavailable + `"`), "1ab", "old value"},
		"unavailable bytes":                    {unknownOld(`"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="`), "1ab", "old value"},
		"unavailable array":                    {unknownOld(`[ "` + unavailable + `" ]`), "1ab", "old value"},
		"unavailable integers":                 {unknownOld("[95,95,100,101,98,101,122,105,117,109,95,117,110,97,118,97,105,108,97,98,108,101,95,118,97,108,117,101]"), "1ab", "old value"},
		"DDL of several tables":                {[]string{`{"ddl":"RENAME TABLE a TO users","source":{"db":"shop","schema":"public","table":"a,users"}}`}, "12ab", ""},
		"DDL of another table":                 {[]string{`{"ddl":"DROP TABLE a","source":{"db":"shop","table":"a"}}`}, "", ""},
		"DDL of the database":                  {[]string{`{"ddl":"drop database shop","source":{"db":"shop","table":null}}`}, "12ab", ""},
		"logical message":                      {[]string{`{"op":"m","source":{"db":"shop","schema":"","table":""},"message":{}}`}, "", ""},
		"hook":                                 {[]string{"avro"}, "1a", ""},
		"hook panics":                          {[]string{"panic"}, "12ab", ""},
		"undecodable":                          {[]string{"\x00\x01", "\x00\x01", "\x00\x01"}, "12ab", "Config.Decode"},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			server, sinks := redistest.Shared(t), make(sinkSource)
			client, err := cache.Open(server.Client(t), cache.Config{Namespace: server.Prefix(t), ReadBudget: requestTimeout, WriteBudget: requestTimeout, Heartbeat: cache.Off})
			must(err)
			t.Cleanup(func() { client.Close() })
			f, err := feed.New(sinks, feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
			must(err)
			rule := func(table string, key func(Row) (string, error)) *cache.Cache[string, bool] {
				c, err := cache.New(client, table, func(context.Context, []string) (map[string]bool, error) { return nil, nil }, cache.Policy{TTL: time.Hour})
				must(err)
				Keys(f, table, c, key)
				return c
			}
			byID := rule("users", func(r Row) (string, error) { id, err := r.Int64("id"); return fmt.Sprint(id), err })
			byEmail := rule("public.users", func(r Row) (string, error) { return r.Text("email") })
			rule("Users", func(r Row) (string, error) { return r.Text("email") })
			feedtest.Run(t, f)
			sink := <-sinks
			formats := formats{mapTable: func(name string) string {
				if name == "unexpected" {
					panic("index out of range")
				}
				if table, ok := map[string]string{"archive": "users", "users_1": ""}[name]; ok {
					return table
				}
				return name
			}}
			if name == "ignored table with a rule" {
				formats.mapTable = func(string) string { return "" }
			}
			formats.convert = func(_ string, data []byte) ([]byte, error) {
				switch string(data) {
				case "avro":
					return []byte(insert), nil
				case "panic":
					panic("bad schema")
				}
				return data, nil
			}
			key := `{"id":1}`
			if strings.HasPrefix(name, "custom key") {
				key = `{"email":"a"}`
			}
			if name == "custom key named like an ID" {
				key = `{"user_id":2}`
			}
			if strings.HasPrefix(name, "custom key declared") {
				formats.primaryKeys = map[string][]string{"users": {"id"}}
			}
			d := newDecoder(sink.Tables(), formats)
			entries := map[string]*cache.Cache[string, bool]{"1": byID, "2": byID, "a": byEmail, "b": byEmail}
			for _, value := range tc.values {
				for key, c := range entries {
					must(c.Set(t.Context(), key, true))
				}
				batch := sink.Batch()
				topic := "shop.public.users"
				if strings.HasPrefix(name, "routed") {
					topic = "shop.all"
				}
				d.add(batch, &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value)})
				must(batch.Invalidate(t.Context()))
			}
			got := ""
			for _, key := range slices.Sorted(maps.Keys(entries)) {
				if cached, _ := entries[key].GetCached(t.Context(), key); !cached {
					got += key
				}
			}
			if found := fmt.Sprint(d.findings(), client.Check(t.Context())); got != tc.want || !strings.Contains(found, tc.finding) {
				t.Errorf("invalidated %q, want %q; findings %s, want %q", got, tc.want, found, tc.finding)
			}
		})
	}
}

func TestDecoder_SkipsUpdatesOfIgnoredColumnsOnlyWithOldValues(t *testing.T) {
	const after = `{"id":1,"email":"a","seen":2}`
	for before, skipped := range map[string]bool{
		`{"id":1,"email":"a","seen":1}`:                            true,
		`{"id":1,"email":"b","seen":1}`:                            false,
		`{"id":1,"seen":1}`:                                        false,
		`{"id":1,"email":"","seen":0}`:                             false,
		`{"id":1,"email":"__debezium_unavailable_value","seen":1}`: false,
		`null`: false,
	} {
		client, err := cache.OpenLocal(cache.Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		sinks := make(sinkSource)
		f, _ := feed.New(sinks, feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
		feed.TagsWith(f, "users", client, func(Row) ([]string, error) { return []string{"users"}, nil }, feed.Options{Ignore: []string{"seen"}})
		feedtest.Run(t, f)
		sink := <-sinks

		batch := sink.Batch()
		record := &kgo.Record{Topic: "shop.public.users", Key: []byte(`{"id":1}`), Value: []byte(envelope("u", before, after, ""))}
		newDecoder(sink.Tables(), formats{}).add(batch, record)
		if batch.Empty() != skipped {
			t.Errorf("from %s: skipped = %t", before, batch.Empty())
		}
	}
}
