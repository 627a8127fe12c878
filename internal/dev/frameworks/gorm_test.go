package frameworks

import (
	"context"
	"errors"
	"strings"
	"testing"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
)

type User struct {
	gorm.Model
	Name         string
	PasswordHash string `json:"-"`
}

func TestGORM_WorksAsLoader(t *testing.T) {
	db, err := gorm.Open(postgres.Open(pgtest.Start(t).URL), &gorm.Config{Logger: logger.Discard})
	must(t, err)
	pool, err := db.DB()
	must(t, err)
	defer pool.Close()
	must(t, db.AutoMigrate(&User{}))
	load := func(ctx context.Context, id uint) (u User, err error) {
		err = db.WithContext(ctx).First(&u, id).Error
		return u, err
	}
	create := func(t *testing.T, hash string) User {
		u := User{Name: "Ada", PasswordHash: hash}
		must(t, db.Create(&u).Error)
		return u
	}

	t.Run("hidden field is kept and reported", func(t *testing.T) {
		s := newService(t)
		users := newInstance(t, s, load, hour)
		for _, hash := range append(make([]string, 30), "secret", "secret") {
			u, err := users.Get(t.Context(), create(t, hash).ID)
			must(t, err)
			must(t, db.Save(&u).Error)
			if saved, err := load(t.Context(), u.ID); saved.PasswordHash != hash {
				t.Errorf("saved %+v, %v", saved, err)
			}
		}
		found := users.Client().Check(t.Context())
		if s.log.Count("changes .PasswordHash") != 1 || len(found) != 1 || !strings.Contains(found[0].What, ".PasswordHash") {
			t.Errorf("Check = %v, log = %s", found, &s.log)
		}
	})

	t.Run("Save after Bypass keeps the column", func(t *testing.T) {
		u, err := newInstance(t, newService(t), load, hour).Get(cache.Bypass(t.Context()), create(t, "secret").ID)
		must(t, err)
		u.Name = "Grace"
		must(t, db.Save(&u).Error)
		if saved, err := load(t.Context(), u.ID); saved.PasswordHash != "secret" {
			t.Errorf("saved %+v, %v", saved, err)
		}
	})

	t.Run("rollback under Bypass", func(t *testing.T) {
		s, ctx := newService(t), cache.Bypass(t.Context())
		writer, reader := newInstance(t, s, load, hour), newInstance(t, s, load, hour)
		for name, write := range map[string]func(User) error{
			"Update": func(u User) error {
				_, err := writer.Update(ctx, u.ID, func(context.Context) (User, error) { return u, nil })
				return err
			},
			"Set":     func(u User) error { return writer.Set(ctx, u.ID, u) },
			"SetMany": func(u User) error { return writer.SetMany(ctx, map[uint]User{u.ID: u}) },
		} {
			u, tx := create(t, ""), db.Begin()
			must(t, writer.Set(t.Context(), u.ID, User{Name: "not invalidated"}))
			u.Name = "uncommitted"
			must(t, errors.Join(tx.Save(&u).Error, write(u), tx.Rollback().Error))
			for _, users := range []*cache.Cache[uint, User]{reader, writer} {
				if got, err := users.Get(t.Context(), u.ID); got.Name != "Ada" {
					t.Errorf("after %s: %q, %v", name, got.Name, err)
				}
			}
		}
	})

	t.Run("NotFound hook", func(t *testing.T) {
		users := newInstance(t, newService(t), load, hour, cache.Hooks[uint, User]{
			NotFoundError: gorm.ErrRecordNotFound,
		})
		if rows, err := users.GetMany(t.Context(), []uint{create(t, "").ID, 9001}); len(rows) != 1 || err != nil {
			t.Errorf("GetMany = %v, %v", rows, err)
		}
		for _, id := range []uint{9001, 9002, 9002} {
			if _, err := users.Get(t.Context(), id); !errors.Is(err, cache.ErrNotFound) || !errors.Is(err, gorm.ErrRecordNotFound) {
				t.Errorf("Get(%d): %v", id, err)
			}
		}
		if n := users.Stats().Loads; n != 3 {
			t.Errorf("%d loads, want 3", n)
		}
	})
}
