package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/redis/go-redis/v9/logging"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) {
	logging.Disable()
	redistest.Run(m)
}

// open loads the page in a headless browser.
func open(t *testing.T) (page context.Context) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	addr, ended := make(chan net.Addr, 1), make(chan error, 1)
	go func() { ended <- run(ctx, "127.0.0.1:0", func(a net.Addr) { addr <- a }) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the playground ended with %v", err)
		}
	})
	var url string
	select {
	case a := <-addr:
		url = "http://" + a.String()
	case err := <-ended:
		t.Fatalf("the playground did not start: %v", err)
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox) // the sandbox is unavailable in containers
	browser, end := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(end)
	page, end = chromedp.NewContext(browser)
	t.Cleanup(end)
	page, end = context.WithTimeout(page, 2*time.Minute)
	t.Cleanup(end)
	if err := chromedp.Do(page, chromedp.EmulateViewport(1280, 900), chromedp.Navigate(url), chromedp.WaitVisible("#side-nearside")); err != nil {
		t.Fatalf("%v: make test-all installs the test dependencies", err)
	}
	return page
}

func do(t *testing.T, page context.Context, actions ...chromedp.Action[chromedp.Void]) {
	t.Helper()
	if err := chromedp.Do(page, actions...); err != nil {
		t.Fatal(err)
	}
}

// get returns the result of an action.
func get[T any](t *testing.T, page context.Context, action chromedp.Action[T]) T {
	t.Helper()
	result, err := chromedp.Run(page, action)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// until waits until a JavaScript expression is true.
func until(t *testing.T, page context.Context, what, expression string) {
	t.Helper()
	if _, err := chromedp.Run(page, chromedp.Poll[bool](expression, chromedp.WithPollingTimeout(20*time.Second))); err != nil {
		text, _ := chromedp.Run(page, chromedp.Text("body"))
		t.Fatalf("%s: %v\n%s", what, err, text)
	}
}

// total reads a figure above a side's table.
func total(t *testing.T, page context.Context, side, name string) float64 {
	t.Helper()
	text := get(t, page, chromedp.Text("#side-"+side+" [data-total="+name+"]"))
	n, err := strconv.ParseFloat(strings.Fields(text)[0], 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

const sum = `(side, column) => [...document.querySelectorAll('#side-' + side + ' tbody tr')].reduce((n, row) => n + Number(row.children[column].textContent), 0)`

// TestPage_SwitchesAffectFigures checks that each switch has the expected effect on the displayed figures.
func TestPage_SwitchesAffectFigures(t *testing.T) {
	page := open(t)
	click := func(name, value string) {
		t.Helper()
		do(t, page, chromedp.Click(`input[name="`+name+`"][value="`+value+`"]`))
	}
	until(t, page, "both sides serve requests", `(`+sum+`)('nearside', 1) > 0 && (`+sum+`)('by-hand', 1) > 0`)

	click("redis", "refuses")
	until(t, page, "every bus is down", `document.querySelector('#side-nearside').textContent.split('bus down').length === 4`)
	until(t, page, "by hand, requests wait", `document.querySelector('#side-by-hand [data-total=p99]').className === 'bad'`)
	if n := total(t, page, "nearside", "failed"); n > 0 {
		t.Errorf("%v requests fail without Redis", n)
	}
	if share := total(t, page, "nearside", "marked"); share > 0 {
		t.Errorf("%v%% of the outdated responses are stale rows, which the default fallback does not serve", share)
	}
	click("redis", "ok")
	until(t, page, "Redis is used again", `(`+sum+`)('nearside', 2) > 0 && !document.querySelector('#side-nearside').textContent.includes('bus down')`)

	click("redis", "black hole")
	until(t, page, "by hand, requests fail", `Number(document.querySelector('#side-by-hand [data-total=failed]').textContent) > 0`)
	until(t, page, "their chart has a scale for them", `Number([...document.querySelectorAll('[aria-label^=Failed] text.scale')].at(-1).textContent) > 10`)
	click("redis", "slow")
	until(t, page, "it is slow", `document.querySelector('input[value="slow"]').checked`)
	click("redis", "ok")
	until(t, page, "Redis is used again", `(`+sum+`)('nearside', 2) > 0 && !document.querySelector('#side-nearside').textContent.includes('bus down')`)

	click("bus", "cut")
	until(t, page, "every bus is down", `document.querySelector('#side-nearside').textContent.split('bus down').length === 4`)
	click("bus", "ok")
	until(t, page, "every bus is live", `!document.querySelector('#side-nearside').textContent.includes('bus down')`)

	click("database", "slow")
	until(t, page, "it is slow", `document.querySelector('input[name=database][value=slow]').checked`)
	click("database", "dead")
	until(t, page, "the hint says so", `document.querySelector('#hint').textContent.includes('fail as their rows expire')`)
	click("database", "ok")

	do(t, page, chromedp.Click("#failover"))
	until(t, page, "the replica has taken over", `document.querySelector('#hint').textContent.includes('was promoted')`)
	until(t, page, "and is used", `(`+sum+`)('nearside', 2) > 0`)
	until(t, page, "a leader is elected", `document.querySelector('#leader').textContent.startsWith('process')`)
	until(t, page, "the limiter refuses", `/[1-9]\d* denied/.test(document.querySelector('#limiter').textContent)`)
}

func TestPage_SwitchSelectsFallbackStale(t *testing.T) {
	page := open(t)
	do(t, page, chromedp.Click(`input[name="stale"][value="redis"]`))
	until(t, page, "the policy has changed", `document.querySelector('#hint').textContent.includes('With FallbackStale')`)
	until(t, page, "the local tiers have filled", `(`+sum+`)('nearside', 1) > 75`)

	do(t, page, chromedp.Click(`input[name="redis"][value="refuses"]`))
	until(t, page, "local copies are served stale", `(`+sum+`)('nearside', 4) > 0`)
	if n := total(t, page, "nearside", "failed"); n > 0 {
		t.Errorf("%v requests fail without Redis", n)
	}
}

// TestPage_IsAccessible checks that each control has a name and is reachable by keyboard, and that the page
// supports dark mode.
func TestPage_IsAccessible(t *testing.T) {
	page := open(t)
	unnamed := get(t, page, chromedp.Evaluate[int](`[...document.querySelectorAll('input, button')].filter(e => !(e.labels?.length && e.labels[0].textContent.trim() || e.textContent.trim())).length`))
	if unnamed > 0 {
		t.Errorf("%d controls have no name", unnamed)
	}
	do(t, page, chromedp.Focus(`input[name=redis]:checked`), chromedp.KeyEvent(kb.ArrowRight))
	chosen := get(t, page, chromedp.Evaluate[string](`document.querySelector('input[name=redis]:checked').value`))
	if chosen != redisRefuses {
		t.Errorf("the arrow key chose %q", chosen)
	}
	do(t, page, chromedp.KeyEvent(kb.ArrowLeft))

	backgrounds := map[string]string{}
	for _, scheme := range []string{"light", "dark"} {
		media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
		if _, err := chromedp.Call(page, emulation.SetEmulatedMedia, media); err != nil {
			t.Fatal(err)
		}
		backgrounds[scheme] = get(t, page, chromedp.Evaluate[string](`getComputedStyle(document.body).backgroundColor`))
		savePicture(t, page, scheme)
	}
	if backgrounds["light"] == backgrounds["dark"] {
		t.Errorf("the background is %s in both color schemes", backgrounds["light"])
	}
}

func TestPage_LinesDoNotCrossEventLabels(t *testing.T) {
	page := open(t)
	for i, s := range [][2]string{{"redis", "slow"}, {"bus", "cut"}, {"database", "slow"}, {"redis", "ok"}, {"bus", "ok"}} {
		do(t, page, chromedp.Click(`input[name="`+s[0]+`"][value="`+s[1]+`"]`))
		until(t, page, "each event has a label", `document.querySelector('#charts svg').querySelectorAll('text.mark').length === `+strconv.Itoa(i+1))
	}
	until(t, page, "no line crosses a label", `[...document.querySelectorAll('text.mark')].every(label =>
		[...label.parentNode.querySelectorAll('line.mark')].every(line => {
			const text = label.getBBox(), { x, y } = line.getBBox()
			return x < text.x || x > text.x + text.width || y > Number(label.getAttribute('y'))
		}))`)
}

func TestPage_ShowsMissingInvalidations(t *testing.T) {
	page := open(t)
	do(t, page, chromedp.Click(`input[name="writes"][value="forgetful"]`))
	until(t, page, "responses are outdated", `Number(document.querySelector('#side-nearside [data-total=old]').textContent) > 100`)
	until(t, page, "the audit names the field", `document.querySelector('#side-nearside [data-audit]').textContent.includes('field .Version')`)
	savePicture(t, page, "audit")
}

// savePicture saves a screenshot if PLAYGROUND_PICTURES names a directory.
func savePicture(t *testing.T, page context.Context, name string) {
	t.Helper()
	if dir := os.Getenv("PLAYGROUND_PICTURES"); dir != "" {
		picture := get(t, page, chromedp.FullScreenshot(100))
		if err := os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o600); err != nil {
			t.Error(err)
		}
	}
}
