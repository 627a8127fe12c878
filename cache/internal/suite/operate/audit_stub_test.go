package operate

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestAudit_KeepsValuesThatAStubLoaderCannotReplace(t *testing.T) {
	for name, stub := range map[string]func(*Newsroom){
		"no row":       func(n *Newsroom) { n.Delete(1) },
		"an empty row": func(n *Newsroom) { n.Put(1, Article{}) },
	} {
		t.Run(name, func(t *testing.T) {
			InNewsroom(t, func(t *testing.T, n *Newsroom) {
				stub(n)
				c := n.Open()
				MustDo(t, c.Set(t.Context(), 1, Draft))
				for range 20 {
					n.Read(c, Draft)
					time.Sleep(time.Second)
				}
				WantAudits(t, c, AuditCounts{Inconclusive: 20})
				if found := fmt.Sprint(c.Client().Check(t.Context())); !strings.Contains(found, "its last 20 audits") {
					t.Errorf("findings: %s", found)
				}
			})
		})
	}
}

// Such a result is compared, because a loader can return it too.
func TestAudit_KeepsWrittenValuesWhileTheLoaderMayBeAStub(t *testing.T) {
	stubs := map[string]func(*Newsroom){
		"its key": func(n *Newsroom) { n.Put(1, Article{Views: 1}) },
		"its key in OpenLocal": func(n *Newsroom) {
			n.Put(1, Article{Views: 1})
			n.Redis = nil
		},
		"a transient default": func(n *Newsroom) {
			n.Put(1, Article{Title: "untitled"})
			n.Hooks.Transient = []string{".Title"}
		},
	}
	writes := map[string]func(*testing.T, *Articles){
		"Set": func(t *testing.T, c *Articles) { MustDo(t, c.Set(t.Context(), 1, Draft)) },
		"Add": func(t *testing.T, c *Articles) { Must(c.Add(t.Context(), 1, Draft)) },
		"Update": func(t *testing.T, c *Articles) {
			Must(c.Update(t.Context(), 1, func(context.Context) (Article, error) { return Draft, nil }))
		},
	}
	for stubName, stub := range stubs {
		for writeName, write := range writes {
			t.Run(stubName+"/"+writeName, func(t *testing.T) {
				InNewsroom(t, func(t *testing.T, n *Newsroom) {
					stub(n)
					c := n.Open()
					write(t, c)
					n.Read(c, Draft)
					WantAudits(t, c, AuditCounts{Mismatches: 1})
					if m := c.Mismatches(); len(m) != 1 || m[0].Invalidated {
						t.Errorf("mismatches: %+v", m)
					}
					n.Read(c, Draft)
				})
			})
		}
	}
}

func TestAudit_InvalidatesALoadedEntryWhileTheLoaderMayBeAStub(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Hooks.Transient = []string{".Title"}
		c := n.Suspect()
		WantAudits(t, c, AuditCounts{Mismatches: 1})
		n.Read(c, Edited)
	})
}

func TestAudit_InvalidatesAWrittenValueOnceTheLoaderReturnsARow(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		c := n.Open()
		MustDo(t, c.Set(t.Context(), 1, Edited))
		n.Read(c, Edited)
		WantAudits(t, c, AuditCounts{Mismatches: 1})
		n.Read(c, Draft)
	})
}
