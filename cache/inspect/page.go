package inspect

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"reflect"
	"strings"
)

var (
	//go:embed page.html
	pageText string
	//go:embed style.css
	style string

	page = template.Must(template.New("page").Funcs(template.FuncMap{
		"style":   func() template.CSS { return template.CSS(style) },
		"percent": func(part float64) string { return fmt.Sprintf("%.1f %%", 100*part) },
		"bytes":   bytesText,
		"texts":   formatFields,
		"show":    shownKey,
		"pretty":  pretty,
		"escape":  url.PathEscape,
		"process": process,
	}).Parse(pageText))

	// contentPolicy allows the page's own style sheet and nothing else.
	contentPolicy = func() string {
		sum := sha256.Sum256([]byte(style))
		return "default-src 'none'; style-src 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
	}()
)

// view is the template's data. Exactly one of its pointers is set.
type view struct {
	Options  Options
	Title    string
	Failure  *failure
	Dropped  *dropped
	Overview *overview
	Cache    *cacheView
	Key      *keyView
}

// writePage renders a response as HTML.
func writePage(w http.ResponseWriter, status int, options Options, shown any) {
	v := view{Options: options, Title: "nearside"}
	switch shown := shown.(type) {
	case failure:
		v.Failure = &shown
	case dropped:
		v.Dropped = &shown
	case overview:
		v.Overview = &shown
	case cacheView:
		v.Cache = &shown
		v.Title = shown.Name
	case keyView:
		v.Key = &shown
		v.Title = shownKey(shown.Key) + " in " + shown.Cache
	}
	var text strings.Builder
	if err := page.Execute(&text, v); err != nil {
		http.Error(w, "inspect: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", contentPolicy)
	w.WriteHeader(status)
	_, _ = w.Write([]byte(text.String())) // the client may have disconnected
}

// formatFields formats the non-zero fields of a struct for display.
func formatFields(v any) map[string]string {
	of := reflect.ValueOf(v)
	all := map[string]string{}
	for i := range of.NumField() {
		f := of.Field(i)
		if f.IsZero() {
			continue
		}
		text := fmt.Sprint(f.Interface())
		if text == "-1" || text == "-1ns" { // cache.Off
			text = "off"
		}
		all[of.Type().Field(i).Name] = text
	}
	return all
}

func bytesText(n int64) string {
	switch {
	case n < 1<<10:
		return fmt.Sprintf("%d B", n)
	case n < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	}
	return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
}

// pretty indents JSON.
func pretty(raw json.RawMessage) string {
	var out bytes.Buffer
	if json.Indent(&out, raw, "", "  ") != nil {
		return string(raw)
	}
	return out.String()
}
