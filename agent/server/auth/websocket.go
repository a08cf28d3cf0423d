package auth

import (
	"encoding/base64"
	"net/http"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

const headerProtocol = "Sec-Websocket-Protocol"

// fromBrowser turns a browser's WebSocket handshake into that of any other client. A page cannot set the Authorization
// header of a handshake, so it offers its token as a subprotocol. The origin is checked here and then removed, because
// only the first host knows the name under which the browser has called the cluster.
func fromBrowser(r *http.Request) (*http.Request, error) {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return r, nil
	}
	r = r.Clone(r.Context())
	origin := r.Header.Get("Origin")
	offers := strings.Join(r.Header.Values(headerProtocol), ",")
	r.Header.Del("Origin")
	r.Header.Del(headerProtocol)
	if origin != "" && !strings.EqualFold(origin, "https://"+r.Host) {
		return r, api.Errorf(api.CodeDenied,
			"open the dashboard of this host; a reverse proxy must keep the Host header",
			"a page from another origin may not open a WebSocket")
	}
	for offer := range strings.SplitSeq(offers, ",") {
		offer = strings.TrimSpace(offer)
		if encoded, ok := strings.CutPrefix(offer, api.BearerSubprotocol); ok {
			token, _ := base64.RawURLEncoding.DecodeString(encoded) // the login refuses what is left of a damaged one
			r.Header.Set("Authorization", "Bearer "+string(token))
		} else if offer == api.ExecSubprotocol {
			r.Header.Set(headerProtocol, offer)
		}
	}
	return r, nil
}
