//go:build picture

package main

import (
	"os"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// TestPicture_RecordsAnOutage writes the picture of the README. It waits for a minute so that the charts omit the cold start.
func TestPicture_RecordsAnOutage(t *testing.T) {
	page := open(t)
	do(t, page,
		chromedp.EmulateViewport(1000, 900),
		chromedp.Sleep(time.Minute),
		chromedp.Click(`input[name="redis"][value="black hole"]`),
		chromedp.Sleep(20*time.Second))
	totals := get(t, page, chromedp.Evaluate[string](`JSON.stringify([...document.querySelectorAll('.totals')].map(e => e.innerText))`))
	do(t, page,
		chromedp.Click(`input[name="redis"][value="ok"]`),
		chromedp.Sleep(20*time.Second))
	picture := get(t, page, chromedp.ScreenshotScale("#history", 1.6))
	t.Log("at the end of the outage:", totals)
	if err := os.WriteFile("../../docs/images/outage.png", picture, 0o644); err != nil {
		t.Fatal(err)
	}
}
