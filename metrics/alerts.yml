# Prometheus alerting rules; list this file under rule_files. Metric names follow the OpenTelemetry
# Prometheus exporter. See docs/troubleshooting.md.
groups:
  - name: nearside
    rules:
      - alert: NearsideRedisNotUsed
        expr: sum by (job, instance) (nearside_redis_open_breakers) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Redis circuit breaker is open on {{ $labels.instance }}"
          description: Reads fall back to the database. Check that Redis is running and reachable. Reads resume within two seconds of its recovery.

      - alert: NearsideRedisFull
        expr: sum by (job, instance) (increase(nearside_redis_errors_total{error_type="oom"}[5m])) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Redis is out of memory and rejects writes from {{ $labels.instance }}"
          description: Uncached rows are loaded repeatedly, and logins and new locks fail. Raise maxmemory or shorten the TTLs; a Redis with authoritative caches, locks or jobs needs maxmemory-policy noeviction, and any other can use allkeys-lru (volatile-lru if it holds data of other programs).

      - alert: NearsideDatabaseAtItsLimit
        expr: sum by (job, instance) (nearside_loads_waiting) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Loads are queueing at Config.MaxLoads on {{ $labels.instance }}"
          description: Check database latency and the cause of the misses (a Redis outage, an InvalidateAll or a deployment). Raise MaxLoads only if the database has spare capacity.

      - alert: NearsideLoadsFail
        expr: sum by (job, instance, nearside_cache_name) (increase(nearside_cache_loads_total{nearside_outcome="failed"}[5m])) > 10
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Loads for {{ $labels.nearside_cache_name }} are failing on {{ $labels.instance }}"
          description: The loader returns errors or exceeds Policy.LoadTimeout. Check the database.

      - alert: NearsideRequestsRefused
        expr: sum by (job, instance) (increase(nearside_loads_shed_total[5m])) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is shedding loads"
          description: Callers get ErrOverloaded. Check database latency.

      - alert: NearsideDeletesPending
        expr: sum by (job, instance, nearside_cache_name) (nearside_cache_pending_deletes) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Invalidations for {{ $labels.nearside_cache_name }} are unconfirmed"
          description: Other processes may serve stale rows while the deletes are retried. Check that Redis is reachable and accepts writes.

      - alert: NearsideTagsPending
        expr: sum by (job, instance) (nearside_tags_pending) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Tag invalidations from {{ $labels.instance }} are unconfirmed"
          description: Other processes may serve stale lists while the invalidations are retried. Check that Redis is reachable and accepts writes.

      - alert: NearsideBusDown
        expr: min by (job, instance) (nearside_bus_live) == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is not receiving invalidations"
          description: Local entries expire early, which increases Redis load. Check that the Redis user may subscribe and that any proxy supports pub/sub.

      - alert: NearsideFeedBehind
        expr: max by (job, nearside_feed_name) (nearside_feed_lag_seconds) > 10
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Feed {{ $labels.nearside_feed_name }} is {{ $value | humanizeDuration }} behind"
          description: Externally changed rows are stale. Check that an instance runs the feed and that Redis accepts deletes. Retained WAL can fill the database disk unless max_slot_wal_keep_size is set.

      - alert: NearsideLockLost
        expr: sum by (job, instance, nearside_cause) (increase(nearside_lock_lost_total[5m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} lost a held lock: {{ $labels.nearside_cause }}"
          description: The work was canceled or continued without its lock. The cause is expired (no renewal within the TTL), missing (the key was deleted or evicted) or taken (another owner holds it).

      - alert: NearsideCacheDiffersFromSource
        expr: sum by (job, nearside_cache_name) (increase(nearside_cache_audits_total{nearside_outcome="mismatch"}[5m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "An audit found stale entries in {{ $labels.nearside_cache_name }}"
          description: A write is not invalidated within Policy.AuditDelay. The log and the inspect page have the keys and fields.
