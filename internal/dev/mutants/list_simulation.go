package main

// simulationMutants name no test, so the simulation must find them in generated histories.
var simulationMutants = []mutant{
	{
		name: "a fill does not check its lease",
		edits: []edit{
			{"cache/internal/store/lua/fill.lua", "if string.sub(header, TOKEN.first, TOKEN.last) ~= token then", "if #header < VERSION.last then"},
			{"cache/internal/store/lua/fill_timed.lua", "if string.sub(stored, TOKEN.first, TOKEN.last) ~= token then", "if false then"},
		},
	},
	{
		name:  "the local tier is filled without a generation check",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "row.Stamp = item.Stamp", "row.Stamp = t.Validity.Now(item.Hash)"}},
	},
	{
		name:  "a superseded flight is joined",
		edits: []edit{{"cache/internal/engine/reading/flight.go", "!other.Stamp.Covers(mine.Stamp) || ", ""}},
	},
	{
		name:  "the result of a revoked lease is not handed off",
		edits: []edit{{"cache/internal/engine/reading/fill.go", "fl.tiers.Store.HandOff(ctx, revoked)", ""}},
	},
	{
		name:  "an Update whose cache lags does not count as committed",
		edits: []edit{{"cache/errors.go", "return e.committed", "return false"}},
	},
	{
		name:  "no action on a gap",
		edits: []edit{{"cache/monitor.go", "cache.Tiers.Validity.Epochs.SetUnverified()", "_ = cache"}},
	},
	{
		name:  "local first, then Redis",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "d.EvictAgain(physical[i : i+1])", ""}},
	},
	{
		name:  "message before delete",
		edits: []edit{{"cache/internal/store/redis_delete.go", "\targs := []string{route, m.Payload}\n", "\t_ = d.redis.Write.Do(ctx, transport.NewCommand(ctx, \"publish\", m.Channel, m.Payload))\n\targs := []string{\"\", m.Payload}\n"}},
	},
	{
		name:  "no message",
		edits: []edit{{"cache/internal/store/lua/delete.lua", "local route, message = ARGV[1], ", "local route, message = '', "}},
	},
	{
		name: "a write publishes no message",
		edits: []edit{
			{"cache/internal/store/lua/fill.lua", "if awaited or publishMode == PUBLISH_ALWAYS then", "if false then"},
			{"cache/internal/store/lua/fill_timed.lua", "publishes and publish(route, message, t) or ''", "''"},
		},
	},
	{
		name:  "messages are ignored",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "\t\tt.evictInvalidated(key)\n", "\t\t_ = key\n"}},
	},
	{
		name:  "a batch that leaves keys out",
		edits: []edit{{"cache/keyed.go", "\t\t\thit(key, a.Row)\n", "\t\t\tif a.Tier != base.TierRedis {\n\t\t\t\thit(key, a.Row)\n\t\t\t}\n"}},
	},
	{
		name:  "a collision of generations removes a local entry",
		edits: []edit{{"cache/internal/local/tier.go", "if e == nil || e.Expires <= now {\n\t\treturn nil\n\t}\n\tif !l.Current(e) ||", "if e == nil || e.Expires <= now {\n\t\treturn nil\n\t}\n\tif !l.Current(e) || !l.stamps.Fresh(e.Stamp, hash) ||"}},
	},
	{
		name: "16 missing keys stand for their whole batch",
		edits: []edit{
			{"cache/internal/engine/loading/classify.go", "\t\tc.warnBatch()\n\t\treturn loadEach(", "\t\tsample := loadEach(scope, keys[:min(len(keys), 16)], func(key base.Key) Loaded { return c.load(scope, loader, []base.Key{key}) })\n\t\tif len(keys) > 16 && !slices.ContainsFunc(sample.Results, func(r Result) bool { return r.Err != base.ErrNotFound }) {\n\t\t\treturn Loaded{Err: base.ErrNotFound, Foreign: 1}\n\t\t}\n\t\treturn loadEach("},
			{"cache/internal/engine/loading/classify.go", "\t\"sync/atomic\"\n", "\t\"slices\"\n\t\"sync/atomic\"\n"},
		},
	},
	{
		name:  "lookups of an unknown key bypass MaxLoads",
		edits: []edit{{"cache/index_lookup.go", "x.ids.keyed.read(ctx, \"get\", key, fresh)", "x.ids.keyed.read(Bypass(ctx), \"get\", key, fresh)"}},
	},
	{
		name:  "a load from the replica expires a full ReplicaLag after its start",
		edits: []edit{{"cache/internal/store/redis_markers.go", "sent.Add(time.Duration(left) * time.Millisecond)", "sent.Add(max(m.lag, time.Millisecond))"}},
	},
	{
		name:  "local entries outlive Redis by 200 ms",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "row.SetLifetime(expires,", "row.SetLifetime(expires.Add(200*time.Millisecond),"}},
	},
}
