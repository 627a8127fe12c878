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
	var picture []byte
	var totals string
	do(t, page,
		chromedp.EmulateViewport(1000, 900),
		chromedp.Sleep(time.Minute),
		chromedp.Click(`input[name="redis"][value="black hole"]`),
		chromedp.Sleep(20*time.Second),
		chromedp.Evaluate(`JSON.stringify([...document.querySelectorAll('.totals')].map(e => e.innerText))`, &totals),
		chromedp.Click(`input[name="redis"][value="ok"]`),
		chromedp.Sleep(20*time.Second),
		chromedp.ScreenshotScale("#history", 1.6, &picture))
	t.Log("at the end of the outage:", totals)
	if err := os.WriteFile("../../docs/images/outage.png", picture, 0o644); err != nil {
		t.Fatal(err)
	}
}
