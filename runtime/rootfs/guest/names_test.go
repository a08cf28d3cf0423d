package guest

import (
	"io/fs"
	"maps"
	"net/netip"
	"regexp"
	"strings"
	"testing"
)

// disk holds the files of a container.
type disk map[string]string

func (d disk) boot(hostname, address, resolver, setting string) {
	r := tree(d).ReadFile
	maps.Copy(d, contents(ResolverFiles(r, resolver, setting)))
	maps.Copy(d, contents(HostnameFiles(r, hostname, "", []netip.Addr{netip.MustParseAddr(address)})))
}

func (d disk) want(t *testing.T, name, want string) {
	t.Helper()
	if got := regexp.MustCompile(sharedMark+".*\n").ReplaceAllString(d[name], ""); got != want {
		t.Errorf("%s has %q, want %q", name, got, want)
	}
}

const loopbacks = loopback4 + "\n" + loopback6 + "\n"

func TestHostsAndHostnameKeepEdits(t *testing.T) {
	d := disk{hostnameFile: "builder\n", hostsFile: "192.0.2.1 web\n"}
	d.boot("web.example", "10.0.0.1", "", "")
	const old = disabled + "192.0.2.1 web\n"
	d.want(t, hostsFile, old+loopbacks+"10.0.0.1\tweb.example web\n")
	d.want(t, hostnameFile, "web.example\n")

	d[hostsFile] += "192.0.2.7 db"
	d[hostnameFile] = "shop\n"
	d.boot("web.example", "10.0.0.2", "", "")
	d.want(t, hostsFile, old+"192.0.2.7 db\n"+loopbacks+"10.0.0.2\tshop web.example web\n")
	d.want(t, hostnameFile, "shop\n")

	d[hostsFile] = strings.Replace(d[hostsFile], loopback4, loopback4+" alias", 1)
	d.boot("new", "10.0.0.2", "", "")
	d.want(t, hostsFile, old+"192.0.2.7 db\n"+loopback4+" alias\n"+loopback6+"\n10.0.0.2\tnew\n")
	d.want(t, hostnameFile, "new\n")
}

func TestRunningContainerGetsOnlyChangedNames(t *testing.T) {
	for name, edit := range map[string]func(disk){
		"appended line": func(d disk) { d[hostsFile] += "192.0.2.7 db\n" },
		"deleted line":  func(d disk) { d[hostsFile] = strings.Replace(d[hostsFile], loopback6+"\n", "", 1) },
		"replaced file": func(d disk) { d[hostsFile] = "192.0.2.7 db\n" },
		"own hostname":  func(d disk) { d[hostnameFile] = "shop\n" },
	} {
		t.Run(name, func(t *testing.T) {
			d := disk{}
			d.boot("web", "10.0.0.1", "", "")
			edit(d)
			update := func(address string) map[string]string {
				addresses := []netip.Addr{netip.MustParseAddr(address)}
				return contents(ChangedHostnameFiles(tree(d).ReadFile, "web", "", addresses))
			}
			if files := update("10.0.0.1"); len(files) > 0 {
				t.Errorf("the same settings write %q", files)
			}
			if hosts := update("10.0.0.2")[hostsFile]; !strings.Contains(hosts, "10.0.0.2") {
				t.Errorf("a new address leaves %q", hosts)
			}
		})
	}
}

func TestResolverKeepsEdits(t *testing.T) {
	const a, b, own = "nameserver ::a\n", "nameserver ::b\n", "nameserver ::1\n"
	for name, c := range map[string]struct{ from, to, setting, want string }{
		"no edit":          {"", "", "", "search vz\n" + b + a},
		"added lines":      {a, "options rotate\n" + own + a, "", "search vz\noptions rotate\n" + own + b + a},
		"edited search":    {"search vz", "search vz lan", "", "search vz lan\n" + b + a},
		"replaced servers": {a + b, own, "", "search vz\n" + own},
		"replaced file":    {"(?s).+", own, "", own},
		"new setting":      {"(?s).+", "search x\n" + own + "options x\n", "x", "search vz\n" + b + "options x\n" + a},
	} {
		t.Run(name, func(t *testing.T) {
			d := disk{ResolvConf: "nameserver 192.0.2.1\n"}
			d.boot("web", "::2", "search vz\n"+a+b, "")
			d[ResolvConf] = regexp.MustCompile(c.from).ReplaceAllString(d[ResolvConf], c.to)
			for range 2 {
				d.boot("web", "::2", "search vz\n"+b+a, c.setting)
				d.want(t, ResolvConf, c.want)
			}
		})
	}
}

func TestAddressIsAppliedWhenHostsCanBeReadAgain(t *testing.T) {
	d := disk{}
	d.boot("web", "10.0.0.1", "", "")
	moved := []netip.Addr{netip.MustParseAddr("10.0.0.2")}
	failing := func(name string) ([]byte, error) {
		if name == hostsFile {
			return nil, fs.ErrInvalid
		}
		return tree(d).ReadFile(name)
	}
	maps.Copy(d, contents(ChangedHostnameFiles(failing, "web", "", moved)))
	maps.Copy(d, contents(ChangedHostnameFiles(tree(d).ReadFile, "web", "", moved)))
	d.want(t, hostsFile, loopbacks+"10.0.0.2\tweb\n")
}
