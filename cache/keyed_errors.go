package cache

import (
	"errors"
	"strings"
)

// withError adds a key's error, unless it is nil, to a map that is allocated on first use.
func withError[K comparable](failed map[K]error, key K, err error) map[K]error {
	if err == nil {
		return failed
	}
	if failed == nil {
		failed = map[K]error{}
	}
	failed[key] = err
	return failed
}

// shown returns what errors may say about a key.
func (k *keyed[K]) shown(key K) any {
	if k.keys.IsHashed() {
		return k.keys.Digest(key)
	}
	return key
}

// opError wraps the error of an operation on one key, unless it is nil.
func (k *keyed[K]) opError(op string, key K, err error) error {
	if err == nil {
		return nil
	}
	return opError(op, k.core.Name, k.shown(key), k.hideKeys(err))
}

// updateError is opError for Update. committed means that its write function has succeeded.
func (k *keyed[K]) updateError(key K, err error, committed bool) error {
	if err == nil {
		return nil
	}
	return &updateError{err: k.opError("update", key, err), committed: committed}
}

// hideKeys rewrites the text of a *KeyErrors that a loader has returned for a whole call, if the keys are secret.
func (k *keyed[K]) hideKeys(err error) error {
	if k.keys.IsHashed() {
		if byKey, ok := errors.AsType[*KeyErrors[K]](err); ok {
			return rewordedError{err, strings.ReplaceAll(err.Error(), byKey.Error(), byKey.text(k.shown))}
		}
	}
	return err
}

// batchError wraps the errors of single keys, if there are any.
func (k *keyed[K]) batchError(op string, failed map[K]error) error {
	if len(failed) == 0 {
		return nil
	}
	byKey := &KeyErrors[K]{ByKey: make(map[K]error, len(failed))} // a NaN key cannot be updated in place
	for key, err := range failed {
		byKey.ByKey[key] = k.hideKeys(err)
	}
	return wrap("%s %s: %w", op, k.core.Name, rewordedError{byKey, byKey.text(k.shown)})
}
