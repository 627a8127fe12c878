version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /invalidation/*, /examples, /internal/dev/bench, /internal/dev/debezium, /internal/dev/frameworks]
    schedule:
      interval: monthly
    ignore:
      - dependency-name: github.com/go-nearside/nearside*
    groups:
      modules:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
