-- Returns one row for each requested table ($1) and for each of its partitions and inheritance
-- children, the table itself first. $2 is the publication. Its other members are returned in the
-- same way, under their OID, because they can make writes fail too.
--
-- Only catalogs are read, because pg_publication_tables and the size functions wait for table locks.
-- Every read of one is an index lookup, which OFFSET 0 keeps from becoming a join, so the cost is
-- linear. Each instance runs this query every second, so it reads a relation's columns only once, and
-- each type and schema once for all relations. Those are kept in JSON objects, because a join would
-- scan all of them for each relation. Columns that older servers lack are read through to_jsonb.
WITH RECURSIVE family AS (
	SELECT name, to_regclass(name)::oid AS oid, true AS root, '' AS attached FROM unnest($1::text[]) name
	UNION
	SELECT prrelid::text, prrelid, true, '' FROM pg_publication_rel
	WHERE prpubid = (SELECT oid FROM pg_publication WHERE pubname = $2 AND pubupdate AND pubdelete)
		AND NOT EXISTS (SELECT FROM unnest($1::text[]) name WHERE to_regclass(name) = prrelid)
	UNION
	SELECT f.name, i.inhrelid, false, i.xmin::text FROM family f, LATERAL (SELECT inhrelid, xmin FROM pg_inherits WHERE inhparent = f.oid AND NOT inhdetachpending OFFSET 0) i
), publication AS MATERIALIZED (
	SELECT oid, xmin AS version, puballtables, pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot AS complete,
		coalesce(to_jsonb(p)->>'pubgencols', 'n') AS generated
	FROM pg_publication p WHERE pubname = $2
), relation AS MATERIALIZED (
	SELECT f.name AS asked, f.root, f.attached, c.*, p.version, a.identity, a.generated, a.attributes, a.types,
		m.oid AS membership, coalesce(p.puballtables, false) AS all_tables, coalesce(p.complete, false) AS all_operations,
		coalesce(m.filtered OR NOT a.listed OR m.columns IS NOT NULL AND c.relreplident = 'f', false) AS filtered
	FROM family f
	CROSS JOIN LATERAL (
		SELECT oid, relfilenode, relname, relnamespace, relkind, relpersistence, relispartition, relreplident, reltoastrelid, reltuples
		FROM pg_class WHERE oid = f.oid OFFSET 0) c
	LEFT JOIN publication p ON true
	LEFT JOIN LATERAL (
		SELECT oid, to_jsonb(r)->>'prqual' IS NOT NULL AS filtered, regexp_split_to_array(to_jsonb(r)->>'prattrs', '[^0-9]+') AS columns
		FROM pg_publication_rel r WHERE prrelid = c.oid AND prpubid = p.oid OFFSET 0) m ON true
	CROSS JOIN LATERAL (
		SELECT array_agg(attname::text) FILTER (WHERE identifies) AS identity,
			bool_and(attnum::text = ANY (m.columns)) FILTER (WHERE identifies) AS listed,
			-- From version 18, an unpublished generated column in the replica identity makes updates fail.
			coalesce(min(attname::text) FILTER (WHERE identifies AND attgenerated::text NOT IN ('', coalesce(p.generated, ''))
				AND current_setting('server_version_num')::int >= 180000), '') AS generated,
			array_agg((attnum, attname, atttypid, atttypmod, attisdropped, attgenerated, attcollation)) FILTER (WHERE f.root) AS attributes,
			array_agg(atttypid) FILTER (WHERE f.root) AS types
		FROM (
			SELECT attnum, attname, atttypid, atttypmod, attisdropped, attgenerated, attcollation, NOT attisdropped AND (c.relreplident = 'f' OR attnum = ANY ((
				SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
					AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END LIMIT 1)::int2[])) AS identifies
			FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 OFFSET 0) u) a
), type_details AS MATERIALIZED (
	SELECT jsonb_object_agg(y.oid, to_jsonb(y)) AS by_oid FROM (SELECT DISTINCT unnest(types) AS oid FROM relation) used, LATERAL (
		SELECT oid, typcategory AS category, typoutput::text AS output,
			typcategory = 'S' AND (SELECT proname = 'citextout' FROM pg_proc WHERE oid = y.typoutput) AS citext,
			-- These change values without rewriting the table.
			(SELECT string_agg(enumlabel, ',' ORDER BY oid) FROM pg_enum
				WHERE (y.typtype <> 'b' OR y.typelem <> 0) AND enumtypid IN (y.oid, y.typelem, y.typbasetype)) AS labels,
			(SELECT string_agg(attname, ',' ORDER BY attnum) FROM pg_attribute WHERE y.typrelid <> 0 AND attrelid = y.typrelid) AS fields
		FROM pg_type y WHERE oid = used.oid OFFSET 0) y
), schema_names AS MATERIALIZED (
	SELECT jsonb_object_agg(used.oid, (SELECT nspname FROM pg_namespace WHERE oid = used.oid)) AS by_oid
	FROM (SELECT DISTINCT relnamespace AS oid FROM relation) used
)
SELECT c.asked, c.root, c.attached, c.oid, c.relfilenode AS file, c.relname::text AS name, s.schema,
	c.relkind::text AS kind, c.relpersistence = 'p' AS logged, c.relispartition AS partition,
	coalesce(c.membership, 0::oid) AS membership, c.all_tables, c.all_operations, c.filtered,
	c.relreplident = 'f' AS full_identity, c.identity, c.generated, d.columns,
	CASE WHEN c.root THEN format('%I.%I', s.schema, c.relname) || ARRAY(
		SELECT format('%I.%I', n.nspname, o.relname) FROM pg_class o, LATERAL (SELECT nspname FROM pg_namespace WHERE oid = o.relnamespace OFFSET 0) n
		WHERE o.relname = c.relname AND o.oid <> c.oid AND o.relkind IN ('r', 'p', 'v', 'm', 'f')
			AND n.nspname !~ '^(pg_|information_schema$)' ORDER BY 1) END AS namesakes,
	-- A TOAST table has chunks of about 2,000 bytes. Its statistics are more recent than relpages, but a crash resets them.
	coalesce((SELECT greatest(relpages::bigint * 8192, pg_stat_get_live_tuples(oid) * 2000) FROM pg_class
		WHERE c.reltoastrelid <> 0 AND oid = c.reltoastrelid), 0) AS toast_bytes,
	greatest(c.reltuples::bigint, pg_stat_get_live_tuples(c.oid)) AS row_count,
	-- ATTACH PARTITION rewrites every column's catalog row. One that is as old as the system columns
	-- therefore proves that the table has been a partition since its creation.
	c.relispartition AND EXISTS (
		SELECT FROM pg_attribute u WHERE u.attrelid = c.oid AND u.attnum > 0 AND u.attinhcount > 0
			AND (SELECT xmin = u.xmin AND cmin = u.cmin FROM pg_attribute WHERE attrelid = c.oid AND attnum = -1) OFFSET 0) AS born_partition,
	-- Checkpoints store this hash, so its input must stay the same.
	CASE WHEN c.root THEN md5(concat_ws(' ', c.version, c.membership, c.oid, d.definition)) ELSE '' END AS shape
FROM relation c
CROSS JOIN LATERAL (SELECT by_oid->>c.relnamespace::text AS schema FROM schema_names) s
CROSS JOIN LATERAL (
	-- The fields of feed.Column. A domain has the category and the output function of its base type.
	SELECT json_agg(json_build_object('Name', u.attname, 'Omitted', u.attgenerated <> '',
			'Type', CASE y.output WHEN 'int2out' THEN 'smallint' WHEN 'int4out' THEN 'integer' WHEN 'int8out' THEN 'bigint'
				WHEN 'uuid_out' THEN 'uuid' ELSE format_type(u.atttypid, u.atttypmod) END,
			'Inexact', y.output IN ('uuid_out', 'bpcharout', 'inet_out', 'cidr_out', 'macaddr_out', 'macaddr8_out') OR y.citext OR u.attcollation IN (SELECT oid FROM pg_collation WHERE NOT collisdeterministic),
			-- Each partition can have its own expression. Before version 15, its dependencies are recorded for the column.
			'Inputs', CASE WHEN u.attgenerated <> '' THEN ARRAY(
				SELECT DISTINCT (SELECT attname FROM pg_attribute WHERE attrelid = f.oid AND attnum = input.refobjsubid) FROM family f,
					LATERAL (SELECT attnum FROM pg_attribute WHERE attrelid = f.oid AND attname = u.attname OFFSET 0) own,
					LATERAL (SELECT refobjsubid FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = f.oid AND refobjsubid > 0
						AND (classid, objid, objsubid) IN (('pg_class'::regclass, f.oid, own.attnum::int),
							('pg_attrdef'::regclass, (SELECT oid FROM pg_attrdef WHERE adrelid = f.oid AND adnum = own.attnum), 0)) OFFSET 0) input
				WHERE f.name = c.asked) END,
			'Key', y.category IN ('S', 'E') OR y.output IN ('int2out', 'int4out', 'int8out', 'uuid_out')
				OR format_type(u.atttypid, u.atttypmod) LIKE 'numeric(%,0)') ORDER BY u.attnum) FILTER (WHERE NOT u.attisdropped) AS columns,
		string_agg(concat_ws(' ', u.attname, u.atttypid, u.attisdropped, y.labels, y.fields,
			(SELECT oid FROM pg_attrdef WHERE u.attgenerated = 'v' AND adrelid = c.oid AND adnum = u.attnum)), ',' ORDER BY u.attnum) AS definition
	FROM unnest(c.attributes) u(attnum int2, attname name, atttypid oid, atttypmod int4, attisdropped bool, attgenerated "char", attcollation oid)
	CROSS JOIN jsonb_to_record((SELECT by_oid FROM type_details)->u.atttypid::text) y(category text, output text, citext bool, labels text, fields text)
	WHERE c.root) d
ORDER BY c.asked, c.root DESC, c.oid, c.attached
