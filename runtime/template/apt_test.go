package template

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestUsableMirror(t *testing.T) {
	list := filepath.Join(t.TempDir(), "debian.list")
	if err := os.WriteFile(list, []byte("https://cloud.example/debian\tpriority:1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for uris, want := range map[string]string{
		"": "",
		"cdrom://[Debian]/\nhttp://mirror.example/debian/\n": "http://mirror.example/debian",
		"mirror+file:" + list + "/\n":                        "https://cloud.example/debian",
		"http://ann:secret@mirror.example/debian/":           "",
		"http://127.0.0.1:3142/debian/ http://localhost/d":   "",
	} {
		if got := usableMirror(uris); got != want {
			t.Errorf("%q: got %q, want %q", uris, got, want)
		}
	}
	want := []string{
		"deb http://m.example/d trixie main", "deb http://m.example/d trixie-updates main",
		"deb http://m.example/s trixie-security main",
	}
	if got := (hostApt{
		mirror: "http://m.example/d", security: "http://m.example/s",
	}).sources("trixie"); !slices.Equal(got, want) {
		t.Errorf("sources: %q", got)
	}
}

func TestProxyOfApt(t *testing.T) {
	testenv.NeedPrograms(t, "apt-config")
	dir := t.TempDir()
	conf := `Dir::Etc "` + dir + `"; Acquire::http::Proxy "http://proxy.example:3142"; Acquire::http::Proxy::near.example "http://other.example";
Acquire::https::Proxy "DIRECT";`
	if err := os.WriteFile(filepath.Join(dir, "conf"), []byte(conf+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Setenv("APT_CONFIG", filepath.Join(dir, "conf"))
	if got := readHostApt(t.Context()).env; !slices.Equal(got, []string{"http_proxy=http://proxy.example:3142"}) {
		t.Errorf("environment: %q", got)
	}
}
