package template

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"strings"
)

// hostApt holds what a build takes from this machine's apt. The zero value changes nothing.
type hostApt struct {
	mirror, security string   // of Debian
	env              []string // proxies
}

// readHostApt asks apt for its mirrors and proxies. The proxies become environment variables, because mmdebstrap copies
// apt options into the template, where every user could read a password in them.
func readHostApt(ctx context.Context) (h hostApt) {
	mirror := func(label string) string {
		out, _ := exec.CommandContext(ctx, "apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian",
			"Label: "+label).Output()
		return usableMirror(string(out))
	}
	h.mirror = mirror("Debian")
	h.security = mirror("Debian-Security")
	for _, scheme := range []string{"http", "https"} {
		out, _ := exec.CommandContext(ctx, "apt-config", "dump", "--format", "%f %v%n",
			"Acquire::"+scheme+"::Proxy").Output()
		for line := range strings.Lines(string(out)) {
			if f := strings.Fields(line); len(f) == 2 && strings.Count(f[0], "::") == 2 &&
				strings.Contains(f[1], "://") {
				h.env = append(h.env, scheme+"_proxy="+f[1])
			}
		}
	}
	return h
}

// usableMirror returns the first of some URIs that containers can use too and that holds no password, or "".
func usableMirror(uris string) string {
	for _, uri := range strings.Fields(uris) {
		if file, ok := strings.CutPrefix(uri, "mirror+file:"); ok { // as in Debian's cloud images
			list, _ := os.ReadFile(strings.TrimSuffix(file, "/"))
			uri = usableMirror(strings.ReplaceAll(string(list), "mirror+file:", ""))
		}
		u, err := url.Parse(uri)
		if err != nil {
			continue
		}
		isHTTP := u.Scheme == "http" || u.Scheme == "https"
		if !isHTTP || u.User != nil || u.Hostname() == "localhost" {
			continue
		}
		if a, err := netip.ParseAddr(u.Hostname()); err != nil || !a.IsLoopback() {
			return strings.TrimSuffix(uri, "/")
		}
	}
	return ""
}

// sources returns the sources.list lines of a Debian suite, or nil to use mmdebstrap's defaults. Those include
// the security updates, which a machine without a source for them could not name.
func (h hostApt) sources(suite string) []string {
	if h.mirror == "" || h.security == "" {
		return nil
	}
	return []string{
		fmt.Sprintf("deb %s %s main", h.mirror, suite), fmt.Sprintf("deb %s %s-updates main", h.mirror, suite),
		fmt.Sprintf("deb %s %s-security main", h.security, suite),
	}
}
