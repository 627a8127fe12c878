// Package cacheerr holds the errors of package cache that other packages of the module must recognize, but that are
// not part of its API.
package cacheerr

import "errors"

// ErrNoEpoch is the error of Look if Redis answers, but the cache's epoch is missing and cannot be stored.
var ErrNoEpoch = errors.New("entries cannot be validated, usually because Redis is full or read-only")
