version: 2
updates:
  # Raising a requirement of a published module forces that upgrade on its users, so these get only security updates.
  - package-ecosystem: gomod
    directories: [/, /invalidation/kafkafeed, /invalidation/mysqlfeed, /invalidation/pgfeed]
    schedule:
      interval: weekly
    open-pull-requests-limit: 0

  - package-ecosystem: gomod
    directories: [/examples, /internal/dev/bench, /internal/dev/debezium, /internal/dev/frameworks]
    schedule:
      interval: monthly
    ignore:
      - dependency-name: github.com/go-nearside/nearside*
    groups:
      development:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
