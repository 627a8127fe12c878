-- Returns one row for each requested table ($1) and for each of its partitions and inheritance
-- children, the table itself first. $2 is the publication. Its other members are returned in the
-- same way, under their OID, because they can make writes fail too.
--
-- Only catalogs are read, because pg_publication_tables and the size functions wait for table locks.
-- Every subquery is an index lookup, so the cost is linear. Columns that older servers lack are read
-- through to_jsonb.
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
)
SELECT f.name AS asked, f.root, f.attached, c.oid, c.relfilenode AS file, c.relname::text AS name,
	(SELECT nspname::text FROM pg_namespace WHERE oid = c.relnamespace) AS schema,
	c.relkind::text AS kind, c.relpersistence = 'p' AS logged, c.relispartition AS partition,
	coalesce(m.oid, 0::oid) AS membership, coalesce(p.puballtables, false) AS all_tables, coalesce(p.complete, false) AS all_operations,
	coalesce(m.filtered OR NOT a.listed OR m.columns IS NOT NULL AND c.relreplident = 'f', false) AS filtered,
	c.relreplident = 'f' AS full_identity, a.identity, a.generated,
	-- The fields of feed.Column. A domain has the category and the output function of its base type.
	CASE WHEN f.root THEN (
		SELECT json_agg(json_build_object('Name', u.attname, 'Omitted', u.attgenerated <> '',
			'Type', CASE y.typoutput::text WHEN 'int2out' THEN 'smallint' WHEN 'int4out' THEN 'integer' WHEN 'int8out' THEN 'bigint'
				WHEN 'uuid_out' THEN 'uuid' ELSE format_type(u.atttypid, u.atttypmod) END,
			'Key', y.typcategory IN ('S', 'E') OR y.typoutput::text IN ('int2out', 'int4out', 'int8out', 'uuid_out')
				OR format_type(u.atttypid, u.atttypmod) LIKE 'numeric(%,0)') ORDER BY u.attnum)
		FROM pg_attribute u JOIN pg_type y ON y.oid = u.atttypid WHERE u.attrelid = c.oid AND u.attnum > 0 AND NOT u.attisdropped) END AS columns,
	CASE WHEN f.root THEN ARRAY(
		SELECT format('%I.%I', n.nspname, o.relname) FROM pg_class o JOIN pg_namespace n ON n.oid = o.relnamespace
		WHERE o.relname = c.relname AND o.relkind IN ('r', 'p', 'v', 'm', 'f')
			AND (o.oid = c.oid OR n.nspname !~ '^(pg_|information_schema$)') ORDER BY o.oid <> c.oid, 1) END AS namesakes,
	-- A TOAST table has chunks of about 2,000 bytes. Its statistics are more recent than relpages, but a crash resets them.
	coalesce((SELECT greatest(relpages::bigint * 8192, pg_stat_get_live_tuples(oid) * 2000) FROM pg_class WHERE oid = c.reltoastrelid), 0) AS toast_bytes,
	greatest(c.reltuples::bigint, pg_stat_get_live_tuples(c.oid)) AS row_count,
	-- ATTACH PARTITION rewrites every column's catalog row. One that is as old as the system columns
	-- therefore proves that the table has been a partition since its creation.
	c.relispartition AND EXISTS (
		SELECT FROM pg_attribute u WHERE u.attrelid = c.oid AND u.attnum > 0 AND u.attinhcount > 0
			AND (SELECT xmin = u.xmin AND cmin = u.cmin FROM pg_attribute WHERE attrelid = c.oid AND attnum = -1) OFFSET 0) AS born_partition,
	CASE WHEN NOT f.root THEN '' ELSE md5(concat_ws(' ', p.version, m.oid, c.oid, (
		SELECT string_agg(concat_ws(' ', u.attname, u.atttypid, u.attisdropped,
			-- These change values without rewriting the table.
			(SELECT string_agg(enumlabel, ',' ORDER BY oid) FROM pg_enum WHERE enumtypid IN (y.oid, y.typelem, y.typbasetype)),
			(SELECT string_agg(attname, ',' ORDER BY attnum) FROM pg_attribute WHERE attrelid = y.typrelid),
			(SELECT oid FROM pg_attrdef WHERE u.attgenerated = 'v' AND adrelid = c.oid AND adnum = u.attnum)), ',' ORDER BY u.attnum)
		FROM pg_attribute u LEFT JOIN pg_type y ON y.oid = u.atttypid WHERE u.attrelid = c.oid AND u.attnum > 0))) END AS shape
FROM family f
CROSS JOIN LATERAL (SELECT oid, relfilenode, relname, relnamespace, relkind, relpersistence, relispartition, relreplident, reltoastrelid, reltuples FROM pg_class WHERE oid = f.oid OFFSET 0) c
LEFT JOIN publication p ON true
LEFT JOIN LATERAL (
	SELECT oid, to_jsonb(r)->>'prqual' IS NOT NULL AS filtered, regexp_split_to_array(to_jsonb(r)->>'prattrs', '[^0-9]+') AS columns
	FROM pg_publication_rel r WHERE prrelid = c.oid AND prpubid = p.oid OFFSET 0) m ON true
CROSS JOIN LATERAL (
	SELECT array_agg(attname::text) AS identity, bool_and(attnum::text = ANY (m.columns)) AS listed,
		-- From version 18, an unpublished generated column in the replica identity makes updates fail.
		coalesce(min(attname::text) FILTER (WHERE attgenerated::text NOT IN ('', coalesce(p.generated, ''))
			AND current_setting('server_version_num')::int >= 180000), '') AS generated
	FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND (c.relreplident = 'f' OR attnum = ANY ((
		SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
			AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END LIMIT 1)::int2[]))) a
ORDER BY f.name, f.root DESC, c.oid, f.attached
