package nameserver

import (
	"bufio"
	"crypto"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const tsigSecret = "dGhlIGtleSBvZiB0aGlzIHRlc3Q="

const nsdConf = `server:
	ip-address: 127.0.2.2@%d
	username: ""
	zonesdir: ""
	database: ""
	pidfile: ""
	xfrdfile: ""
	xfrdir: "."
	zonelistfile: "zone.list"
	rrl-ratelimit: 0
	ipv4-edns-size: 4096
	answer-cookie: yes
	nsid: "abcd"
remote-control:
	control-enable: no
key:
	name: "key."
	algorithm: hmac-sha256
	secret: "` + tsigSecret + `"
zone:
	name: "."
	zonefile: "root.zone"
	provide-xfr: 127.0.0.0/8 NOKEY
`

// signedRoot returns the records of a signed root zone.
func signedRoot(t *testing.T) (zone []dns.RR) {
	key := &dns.DNSKEY{Flags: dns.ZONE | dns.SEP, Protocol: 3, Algorithm: dns.ED25519}
	private, err := key.Generate(256)
	must(t, err)
	numbered := func(n int, format string) (lines string) {
		for i := range n {
			lines += fmt.Sprintf(format+"\n", i)
		}
		return lines
	}

	for _, lines := range []string{
		". SOA many.org. root.org. 1 60 60 60 60", ". NS many.org.", ". DNSKEY 257 3 15 " + key.PublicKey,
		". NSEC 1.2.0.192.in-addr.arpa. NS SOA RRSIG NSEC DNSKEY",
		"1.2.0.192.in-addr.arpa. PTR many.org.", "1.2.0.192.in-addr.arpa. NSEC dev. PTR RRSIG NSEC",
		"dev. MX 1 many.org.", "dev. NSEC org. MX RRSIG NSEC",
		`org. TYPE65280 \# 2 c00c`, "org. NSEC alias.org. RRSIG NSEC TYPE65280",
		"alias.org. CNAME many.org.", "alias.org. NSEC huge.org. CNAME RRSIG NSEC",
		numbered(240, "huge.org. TXT %0240d"), "huge.org. NSEC many.org. TXT RRSIG NSEC",
		numbered(25, "many.org. A 192.0.2.%d"), numbered(100, "many.org. AAAA 2001:db8::%d"),
		"many.org. NSEC . A AAAA RRSIG NSEC",
	} {
		var set []dns.RR
		for line := range strings.Lines(lines) {
			record, err := dns.NewRR(line)
			must(t, err)
			set = append(set, record)
		}
		now := uint32(time.Now().Unix())
		signature := &dns.RRSIG{
			Hdr: *set[0].Header(), Algorithm: key.Algorithm, KeyTag: key.KeyTag(), SignerName: ".",
			Inception: now - 3600, Expiration: now + 3600,
		}
		must(t, signature.Sign(private.(crypto.Signer), set))
		zone = append(append(zone, set...), signature)
	}
	return zone
}

// startNSD makes NSD the first name server.
func (s *site) startNSD(program string, zone []dns.RR) {
	dir := s.t.TempDir()
	var text []byte
	for _, record := range zone {
		text = fmt.Appendln(text, record)
	}
	must(s.t, os.WriteFile(filepath.Join(dir, "root.zone"), text, 0o644))
	must(s.t, os.WriteFile(filepath.Join(dir, "nsd.conf"), fmt.Appendf(nil, nsdConf, s.upstream.port), 0o644))

	s.vacate(1)
	cmd := exec.Command(program, "-d", "-c", "nsd.conf")
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	log, err := cmd.StderrPipe()
	must(s.t, err)
	must(s.t, cmd.Start())
	s.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})

	for lines := bufio.NewScanner(log); lines.Scan(); {
		s.t.Log(lines.Text())
		if strings.Contains(lines.Text(), "nsd started") {
			return
		}
	}
	s.t.Fatal("NSD has exited")
}

// compare checks that our server and NSD give the same answer.
func (s *site) compare(what, transport string, q message) {
	s.t.Helper()
	direct := func() message {
		conn := s.send("127.0.0.1", transport, 1, q) // a cookie depends on the client's address
		defer conn.Close()
		return s.read(conn)
	}
	// Cookies and TSIG contain the time in seconds.
	for range 10 {
		want := direct()
		got := s.ask(guest, transport, q)
		if string(got) == string(want) || string(direct()) == string(want) {
			s.same(what+" over "+transport, got, want)
			return
		}
	}
	s.t.Errorf("%s over %s: NSD never repeats its answer", what, transport)
}

func TestSameAnswersAsNSD(t *testing.T) {
	program := testenv.NeedTool(t, "nsd")
	s := newSite(t)
	zone := signedRoot(t)
	s.startNSD(program, zone)

	// The transfer also proves that NSD has loaded the zone.
	transfer := query(".", dns.TypeAXFR)
	direct := s.send(guest, "tcp", 1, transfer)
	forwarded := s.send(guest, "tcp", 0, transfer)
	for records := 0; records <= len(zone); {
		want := s.read(direct)
		s.same("AXFR", s.read(forwarded), want)
		records += int(want.field(atAnswers))
	}

	for _, n := range []int{0, 2} {
		repeat := func(m *dns.Msg) { m.Question = slices.Repeat(m.Question, n) }
		s.compare(fmt.Sprint(n, " questions"), "udp", query("org.", dns.TypeNS, withEDNS(1232), repeat))
	}

	variants := map[string]func(*dns.Msg){
		"plain": func(*dns.Msg) {}, "512": withEDNS(512), "1232": withEDNS(1232), "4096": withEDNS(4096),
		"EDNS 1":     withEDNS1,
		"without DO": func(m *dns.Msg) { m.SetEdns0(4096, false) },
		"cookie":     withEDNS(1232, &dns.EDNS0_COOKIE{Cookie: "0123456789abcdef"}, &dns.EDNS0_NSID{}),
		"padding":    withEDNS(1232, &dns.EDNS0_PADDING{Padding: make([]byte, 3000)}),
		"AD and CD":  func(m *dns.Msg) { m.MsgHdr = dns.MsgHdr{AuthenticatedData: true, CheckingDisabled: true} },
		"CHAOS":      func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassCHAOS },
	}
	for name, kinds := range map[string][]uint16{
		".": {dns.TypeNS, dns.TypeDNSKEY}, "org.": {dns.TypeA, dns.TypeNS, 65280}, "dev.": {dns.TypeMX, dns.TypeDS},
		"MaNy.oRg.": {dns.TypeA, dns.TypeAAAA, dns.TypeANY, dns.TypeRRSIG}, "alias.org.": {dns.TypeA},
		"huge.org.": {dns.TypeTXT}, "missing.": {dns.TypeA}, "version.bind.": {dns.TypeTXT},
		"1.2.0.192.in-addr.arpa.": {dns.TypePTR},
	} {
		for _, kind := range kinds {
			m := new(dns.Msg).SetQuestion(name, kind).SetTsig("key.", dns.HmacSHA256, 300, time.Now().Unix())
			signed, _, err := dns.TsigGenerate(m, tsigSecret, "", false)
			must(t, err)

			what := fmt.Sprintf("%s %s, ", name, dns.Type(kind))
			for _, transport := range transports {
				s.compare(what+"TSIG", transport, signed)
				for variant, change := range variants {
					s.compare(what+variant, transport, query(name, kind, change))
				}
			}
		}
	}
}
