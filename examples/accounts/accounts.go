package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/go-nearside/nearside/cache"
)

// Key is the composite primary key of an account.
type Key struct {
	Tenant string `json:"tenant" uri:"tenant" gorm:"primaryKey"`
	ID     int64  `json:"id" uri:"id" binding:"min=1" gorm:"primaryKey;autoIncrement:false"`
}

// Account is a row. Emails are unique across tenants and stored in lower case.
type Account struct {
	Key
	Email string `json:"email" gorm:"uniqueIndex"`
}

// Change is an audit record, written in the same transaction as its account.
type Change struct {
	ID      int64
	Summary string
}

// accounts is the cached repository.
type accounts struct {
	db      *gorm.DB
	byKey   *cache.Cache[Key, Account]
	byEmail *cache.Index[string, Key, Account]
}

func newAccounts(client *cache.Client, db *gorm.DB) (_ *accounts, err error) {
	s := &accounts{db: db}
	s.byKey, err = cache.New(client, "account", cache.Single(s.load), cache.Policy{TTL: time.Hour}, cache.Hooks[Key, Account]{
		NotFoundError: gorm.ErrRecordNotFound,
	})
	if err != nil {
		return nil, err
	}
	s.byEmail, err = cache.NewIndex(s.byKey, "email", s.findKeyByEmail, func(a Account) string { return a.Email },
		cache.IndexHooks[string]{Normalize: strings.ToLower})
	return s, errors.Join(err, db.AutoMigrate(&Account{}, &Change{}))
}

func (s *accounts) load(ctx context.Context, key Key) (a Account, err error) {
	err = s.conn(ctx).Take(&a, "tenant = ? AND id = ?", key.Tenant, key.ID).Error
	return a, err
}

func (s *accounts) findKeyByEmail(ctx context.Context, email string) (Key, error) {
	var a Account
	err := s.conn(ctx).Select("tenant", "id").Take(&a, "email = ?", email).Error
	return a.Key, err
}

// save inserts or updates an account. It does not need to know whether it is in a transaction, and
// the index needs no invalidation.
func (s *accounts) save(ctx context.Context, a Account) error {
	a.Email = strings.ToLower(a.Email)
	err := s.conn(ctx).Clauses(clause.OnConflict{UpdateAll: true}).Create(&a).Error
	return errors.Join(err, s.byKey.Invalidate(ctx, a.Key))
}

// put saves an account with its audit record and returns the stored row.
func (s *accounts) put(ctx context.Context, a Account) (saved Account, err error) {
	err = s.transaction(ctx, func(ctx context.Context) (err error) {
		if err := s.save(ctx, a); err != nil {
			return err
		}
		if saved, err = s.byKey.Get(ctx, a.Key); err != nil { // reads the uncommitted row without caching it
			return err
		}
		return s.conn(ctx).Create(&Change{Summary: fmt.Sprint(saved)}).Error
	})
	return saved, err
}

type txKey struct{}

func (s *accounts) transaction(ctx context.Context, work func(context.Context) error) error {
	ctx, finish := cache.InTx(ctx)
	defer func() { // runs after the commit or rollback
		if err := finish(); err != nil {
			log.Print(err) // do not fail the request; unconfirmed invalidations are retried
		}
	}()
	return s.conn(ctx).Transaction(func(tx *gorm.DB) error { return work(context.WithValue(ctx, txKey{}, tx)) })
}

// conn returns the transaction of ctx, or the pool.
func (s *accounts) conn(ctx context.Context) *gorm.DB {
	tx, _ := ctx.Value(txKey{}).(*gorm.DB)
	return cmp.Or(tx, s.db).WithContext(ctx)
}
