package main

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestSignedTemplate(t *testing.T) {
	t.Chdir("testdata/signed")
	for args, code := range map[string]int{
		"root.tar.gz --keyring maker.gpg":                                0,
		"root.tar.gz --keyring other.gpg":                                7,
		"root.tar.gz --keyring revoked.gpg":                              7,
		"changed.tar.gz --keyring maker.gpg --signature root.tar.gz.asc": 7,
		"changed.tar.gz --keyring maker.gpg":                             2,
		"root.tar.gz --signature root.tar.gz.asc":                        2,
	} {
		var source atomic.Value
		f := newFake(t, map[api.Route]any{api.RouteTemplatePut: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			source.Store(r.URL.Query().Get("source"))
			_ = json.NewEncoder(w).Encode(api.Template{Name: "signed"})
		})})
		r := f.run(strings.Fields("template import signed " + args)...)
		says, sent := source.Load().(string)
		if r.code != code || sent != (code == 0) || sent && !regexp.MustCompile(`signed by [0-9A-F]{40}$`).MatchString(says) {
			t.Errorf("%s: %+v, and the agent was told %q", args, r, says)
		}
	}
}
