package cache_test

import (
	"context"
	"errors"
	"fmt"
	"html/template"
	"log"
	"os"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func ExampleAuthoritative() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()

	revoked, err := cache.New[string, bool](client, "revoked", nil, cache.Authoritative(25*time.Hour)) // more than the longest deadline
	if err != nil {
		log.Fatal(err)
	}
	revoke := func(tokenID string, expires time.Time) error {
		const leeway, clockSkew = time.Minute, time.Minute // verifiers accept an expired token for that long
		_, err := revoked.AddUntil(ctx, tokenID, true, expires.Add(leeway+clockSkew))
		return err
	}
	isAllowed := func(tokenID string) bool {
		_, err := revoked.Get(ctx, tokenID)
		return errors.Is(err, cache.ErrNotCached) // during an outage, the error is ErrUnavailable
	}

	fmt.Println(isAllowed("a"), revoke("a", time.Now().Add(24*time.Hour)), isAllowed("a"))
	// Output: true <nil> false
}

func ExampleAuthoritative_logOutEverywhere() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	type User struct {
		PasswordHash string
		Logouts      int
	}
	matches := func(hash, password string) bool { return hash == "hash of "+password }
	type Session struct {
		UserID  int64
		Logouts int // of the user, at the login
	}
	stored := User{PasswordHash: "hash of old"}
	counters := must(cache.New(client, "logouts", cache.Single(func(context.Context, int64) (int, error) { return stored.Logouts, nil }), cache.Policy{TTL: time.Hour}))
	sessions := must(cache.New[string, Session](client, "session", nil, cache.Authoritative(24*time.Hour)))

	logIn := func(token string, id int64, password string) error {
		// One query reads the hash and the counter, so that a reset during the check ends this session too.
		user := stored
		if !matches(user.PasswordHash, password) {
			return errors.New("wrong password")
		}
		return sessions.Set(ctx, token, Session{id, user.Logouts})
	}
	isLoggedIn := func(token string) bool {
		session, err := sessions.Get(ctx, token)
		if err != nil {
			return false
		}
		logouts, err := counters.Get(ctx, session.UserID)
		return err == nil && session.Logouts >= logouts
	}

	fmt.Println(logIn("laptop", 1, "old"), logIn("phone", 1, "old"), isLoggedIn("laptop"), isLoggedIn("phone"))
	stored = User{PasswordHash: "hash of new", Logouts: stored.Logouts + 1}
	fmt.Println(counters.Invalidate(ctx, 1), isLoggedIn("laptop"), isLoggedIn("phone"))
	fmt.Println(logIn("tablet", 1, "new"), isLoggedIn("tablet"))
	// Output:
	// <nil> <nil> true true
	// <nil> false false
	// <nil> true
}

func ExampleCache_FetchUntil() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	tokens := must(cache.New[string, string](client, "access-token", nil, cache.Policy{TTL: time.Hour, HashKeys: true}))
	requestToken := func(context.Context, string) (string, time.Duration, error) {
		fmt.Println("requesting a token")
		return "abc", 5 * time.Minute, nil
	}

	for _, secret := range []string{"secret", "secret"} {
		token, err := tokens.FetchUntil(ctx, secret, func(ctx context.Context) (string, time.Time, error) {
			token, expiresIn, err := requestToken(ctx, secret)
			return token, time.Now().Add(expiresIn - time.Minute), err // leaves time to use it
		})
		fmt.Println(token, err)
	}
	// Output:
	// requesting a token
	// abc <nil>
	// abc <nil>
}

func ExamplePolicy_localOnly() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	loadSource := func(context.Context, string) (string, error) { return "Hello, {{.}}", nil }

	compile := func(ctx context.Context, name string) (*template.Template, error) {
		source, err := loadSource(ctx, name)
		if err != nil {
			return nil, err
		}
		return template.New(name).Parse(source)
	}
	templates, err := cache.New(client, "template", cache.Single(compile), cache.Policy{TTL: time.Hour, LocalOnly: true})
	if err != nil {
		log.Fatal(err)
	}

	if err := must(templates.Get(ctx, "greeting")).Execute(os.Stdout, "Ada"); err != nil {
		log.Fatal(err)
	}
	// Output: Hello, Ada
}

func ExampleCache_AddMany() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	loadUser := func(context.Context, int64) (string, error) { return "", errors.New("not needed") }
	listed := map[int64]string{1: "Ada", 2: "Grace"}

	users, err := cache.New(client, "user", cache.Single(loadUser), cache.Policy{TTL: 5 * time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	if err := users.AddMany(ctx, listed); err != nil { // a map[int64]User from the query
		log.Print(err)
	}

	fmt.Println(users.Get(ctx, 2))
	// Output: Grace <nil>
}

func ExampleNewMultiIndex() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	type User struct{ APIKeys []string }
	var stored User
	users := must(cache.New(client, "user", cache.Single(func(context.Context, int64) (User, error) { return stored, nil }), cache.Policy{TTL: time.Hour}))
	findByAPIKey := func(_ context.Context, key string) (int64, error) {
		if len(stored.APIKeys) == 0 || stored.APIKeys[0] != key {
			return 0, cache.ErrNotFound
		}
		return 1, nil
	}

	byAPIKey, err := cache.NewMultiIndex(users, "api-key", findByAPIKey, func(u User) []string { return u.APIKeys },
		cache.IndexHooks[string]{HashKeys: true, NegativeTTL: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(byAPIKey.Get(ctx, "new"))

	id, newKey := int64(1), "new"
	stored.APIKeys = []string{newKey}
	err = errors.Join(users.Invalidate(ctx, id), byAPIKey.Invalidate(ctx, newKey)) // after the commit
	if err != nil {
		log.Print(err)
	}
	fmt.Println(byAPIKey.Get(ctx, "new"))
	// Output:
	// {[]} cache: not found
	// {[new]} <nil>
}

func ExampleNewCodec_cause() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	marshal := func(card *string) ([]byte, error) { return nil, fmt.Errorf("invalid card %s", *card) }
	codec := cache.NewCodec[string]("card", marshal, func([]byte, *string) error { return nil })
	cards := must(cache.New(client, "card", nil, cache.Policy{TTL: time.Hour}, cache.Hooks[int, string]{Codec: codec}))

	err := cards.Set(ctx, 1, "4242")
	fmt.Println(err)
	var hidden interface{ Cause() error }
	if errors.As(err, &hidden) {
		fmt.Println(hidden.Cause())
	}
	// Output:
	// cache: set card 1: codec failed: encode: an error of type *errors.errorString, which is not shown because it may quote the value
	// invalid card 4242
}
