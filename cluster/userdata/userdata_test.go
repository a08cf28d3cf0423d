package userdata

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"io"
	"strings"
	"testing"
)

func compress(text string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = io.WriteString(z, text)
	_ = z.Close()
	return b.String()
}

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func TestReadUnpacks(t *testing.T) {
	const text = "#cloud-config\na: b\n"
	for _, data := range []string{text, compress(text), encode(text), encode(compress(text)) + "\n"} {
		if got, err := Read(strings.NewReader(data)); got != text {
			t.Errorf("%q gives %q, %v", data, got, err)
		}
	}
	for data, want := range map[string]string{
		compress(text)[:20]: "decompress", compress(strings.Repeat(text, 1e4)): "larger than",
		encode(compress("a: b")): "would ignore",
	} {
		if _, err := Read(strings.NewReader(data)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNames(t *testing.T) {
	const head = "#cloud-config\n"
	archive := "Content-Type: multipart/mixed; boundary=\"B\"\nMIME-Version: 1.0\r\n\r\n" +
		"--B\r\nContent-Type: text/cloud-config\r\n\r\nhostname: a\nfqdn: b.org\r\n" +
		"--B\r\nContent-Transfer-Encoding: base64\r\n\r\n" + encode(head+"hostname: b") + "\r\n--B--\r\n"
	for _, c := range []struct{ data, hostname, fqdn string }{
		{head + "hostname: shop # a\r\nx:\n  hostname: b", "shop", ""},
		{head + "---\n  \"hostname\": 'shop'\n  fqdn: www.a.org", "shop", "www.a.org"},
		{head + "hostname: shop.a.org", "shop", "shop.a.org"},
		{head + `{"hostname":null,"fqdn":"shop.a.org"}`, "shop", "shop.a.org"},
		{head + "fqdn: shop.a.org\nprefer_fqdn_over_hostname: True", "shop.a.org", "shop.a.org"},
		{head + "hostname: shop\npreserve_hostname: true", "", ""},
		{"## template: jinja\n" + head + "hostname: shop\nfqdn: {{ a }}.org", "shop", ""},
		{"#!/bin/sh\nhostname: shop", "", ""},
		{archive, "b", "b.org"},
	} {
		if hostname, fqdn := Names(c.data); hostname != c.hostname || fqdn != c.fqdn {
			t.Errorf("%q gives %q and %q", c.data, hostname, fqdn)
		}
		if FQDN(c.data, c.hostname) != c.fqdn || FQDN(c.data, "clone") != "" {
			t.Errorf("%q: the FQDN must belong to %s only", c.data, c.hostname)
		}
	}
}
