package cluster

import (
	"errors"
	"fmt"
	"testing"
)

func TestRangesAndAutomaticPortsParse(t *testing.T) {
	for text, want := range map[string]string{
		"80": "80:80", "6000-6009/UDP": "6000-6009:6000-6009/udp", "7000-7001:1-2": "7000-7001:1-2", "5-5": "5:5",
		"auto:22": "auto:22", "auto:64512-65535/udp": "auto:64512-65535/udp",
	} {
		p, err := ParsePublishedPort(text)
		again, _ := ParsePublishedPort(p.String())
		if err != nil || p.String() != want || again != p {
			t.Errorf("%s is %s, %v; want %s", text, p, err, want)
		}
	}
	for _, text := range []string{
		"auto", "22:auto", ":22", "0:22", "9-1", "1-2:5", "1-2:1-3", "65535-65536", "1-1025", "1-65535", "1-2/icmp",
	} {
		if _, err := ParsePublishedPort(text); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", text, err)
		}
	}
	for _, p := range []PublishedPort{
		{Host: 65535, Container: 1, Count: 2, Proto: "tcp"},
		{Host: 1, Container: 65535, Count: 2, Proto: "tcp"},
		{Host: 1, Container: 1, Auto: true, Proto: "tcp"},
		{Container: 1, Proto: "tcp"},
	} {
		if p.Check() == nil {
			t.Errorf("%+v is valid", p)
		}
	}
	last := PublishedPort{Host: 65534, Container: 7, Count: 2, Proto: "udp"}
	if got := fmt.Sprint(SinglePorts(last)); got != "[65534:7/udp 65535:8/udp]" {
		t.Errorf("the members are %s", got)
	}
}

func TestOneWayLinksNeedTheirLevel(t *testing.T) {
	if LevelOf(Policy{ProjectLinks: "a:b"}) != FirstLevel || LevelOf(Policy{ProjectLinks: "a:b,a>c"}) != 3 {
		t.Error("an older host would refuse the command that the others apply")
	}
}
