# make lint also runs go vet and staticcheck, in the versions of the toolchain and of internal/dev/tools.
version: "2"

linters:
  default: none
  # errorlint is absent because the library deliberately tells its own errors from wrapped ones, such as the
  # ErrNotFound that a loader forwards from another cache.
  enable:
    - bodyclose
    - copyloopvar
    - errcheck
    - gocheckcompilerdirectives
    - ineffassign
    - misspell
    - nilnesserr
    - rowserrcheck
    - unconvert
    - wastedassign
  settings:
    errcheck:
      exclude-functions: # deferred, and without effect after a commit
        - (*database/sql.Tx).Rollback
        - (github.com/jackc/pgx/v5.Tx).Rollback
  exclusions:
    presets:
      - std-error-handling # Close, Flush and printing
    rules:
      # Tests and their tools ignore the errors of calls that they break on purpose, and of cleanups.
      - path: _test\.go$|^internal/dev/
        linters: [errcheck]
      # A recorded response has nothing to close.
      - path: _test\.go$
        linters: [bodyclose]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
