package main

// simulationMutants name no test, so the simulation must find them in generated histories.
var simulationMutants = []mutant{
	{
		name: "a fill does not check its lease",
		edits: []edit{
			{"cache/internal/store/lua/fill.lua", "if string.sub(held, 68, 83) == ARGV[1] then", "if #held > 83 then"},
			{"cache/internal/store/lua/fill_timed.lua", "if not holds(ARGV[1]) then", "if redis.call('EXISTS', KEYS[1]) == 0 then"},
		},
	},
	{
		name: "the local tier is filled without a generation check",
		edits: []edit{{
			"cache/local.go", "if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {", "if f.Stamp = c.validity.Now(f.hash); false {",
		}},
	},
	{
		name:  "a superseded flight is joined",
		edits: []edit{{"cache/flight.go", "if f.Stamp.Covers(mine.Stamp) &&", "if"}},
	},
	{
		name:  "no action on a gap",
		edits: []edit{{"cache/monitor.go", "cache.epochs().MarkUnverified()", "_ = cache"}},
	},
	{
		name:  "local first, then Redis",
		edits: []edit{{"cache/internal/validity/target.go", "t.Evict(physical[i : i+1])", ""}},
	},
	{
		name: "message before delete",
		edits: []edit{{
			"cache/internal/store/remove.go", "		commands = append(commands, deleteScript.CommandOf(ctx, physical[from:to], args...))\n",
			"		_ = r.link.Write.Do(ctx, transport.NewCommand(ctx, \"publish\", m.Channel, m.Payload))\n" +
				"		commands = append(commands, deleteScript.CommandOf(ctx, physical[from:to], \"\", \"\"))\n",
		}},
	},
	{
		name:  "no message",
		edits: []edit{{"cache/internal/store/lua/delete.lua", "return {1, t, publish(ARGV[1], ARGV[2])}", "return {1, t, ''}"}},
	},
	{
		name: "a write publishes no message",
		edits: []edit{
			{"cache/internal/store/lua/fill.lua", "if ARGV[4] ~= '' then", "if false then"},
			{"cache/internal/store/lua/fill_timed.lua", "return {1, t, tell and publish(ARGV[6], ARGV[7]) or ''}", "return {1, t, ''}"},
		},
	},
	{
		name:  "messages are ignored",
		edits: []edit{{"cache/cache.go", "				c.evictEncoded(key)\n", ""}},
	},
	{
		name:  "a batch that leaves keys out",
		edits: []edit{{"cache/batch.go", "		} else if err := c.collect(", "		} else if a.tier == TierRedis {\n		} else if err := c.collect("}},
	},
	{
		name:  "a collision of generations removes a local entry",
		edits: []edit{{"cache/internal/local/tier.go", "e.Expires <= now || !l.Current(e) ||", "e.Expires <= now || !l.Current(e) || !l.stamps.Fresh(e.Stamp, hash) ||"}},
	},
	{
		name: "a late Set is stored under the lease of any writer",
		edits: []edit{
			{"cache/internal/store/lua/fill_timed.lua", "if writtenAfter(head, began) then return refuse(4) end", ""},
			{"cache/internal/store/lua/fill_timed.lua", "if head and read64(head, 9) > began then return refuse(0) end", ""},
			{"cache/internal/store/lua/fill_timed.lua", " or t - began >= tonumber(ARGV[11]) then return refuse(0) end", " then return refuse(head and 4 or 0) end"},
			{"cache/internal/store/lua/fill_timed.lua", "lease = string.sub(head, 73, 96)", ""},
		},
	},
	{
		name: "16 missing keys stand for their whole batch",
		edits: []edit{
			{"cache/not_found.go", "loadEach(scope, keys, func(", "loadEach(scope, keys[:min(len(keys), 16)], func("},
			{"cache/not_found.go", "		return one.of(key)\n	}))\n", "		return one.of(key)\n	}))\n" +
				"	if len(keys) > 16 && len(out.values)+len(out.failed) == 0 {\n		out.foreign = 1 // not cached\n" +
				"	} else if len(keys) > 16 {\n		rest := r.loadIndividually(scope, keys[16:], loader)\n		maps.Copy(out.values, rest.values)\n" +
				"		if out.failed == nil {\n			out.failed = map[K]error{}\n		}\n		maps.Copy(out.failed, rest.failed)\n	}\n"},
			{"cache/load.go", "out.foreign = foreign(", "out.foreign += foreign("},
		},
	},
	{
		name:  "a slow load is shared beyond the bound while the bus is down",
		edits: []edit{{"cache/shared_answer.go", "need.since == 0 && c.tooOld(f, a, arrived)", "need.since == 0 && arrived.maxAge != c.client.config.Heartbeat && c.tooOld(f, a, arrived)"}},
	},
	{
		name:  "only a loader's own chain is checked for deadlocks",
		edits: []edit{{"cache/deadlock.go", "\t\tl.waitsFor[other]++\n", ""}},
	},
	{
		name:  "lookups of an unknown key bypass MaxLoads",
		edits: []edit{{"cache/index_lookup.go", "return x.ids.getFresh(ctx, \"get\", key, x.ids.loader, fresh)", "return x.ids.getFresh(Bypass(ctx), \"get\", key, x.ids.loader, fresh)"}},
	},
	{
		name:  "a load from the replica expires a full ReplicaLag after its start",
		edits: []edit{{"cache/internal/store/markers.go", "sent + left*int64(time.Millisecond)", "sent + lag"}},
	},
	{
		name:  "local entries outlive Redis by 200 ms",
		edits: []edit{{"cache/local.go", "f.key, f.Stamp, now+int64(ttl)", "f.key, f.Stamp, now+int64(ttl+200*time.Millisecond)"}},
	},
}
