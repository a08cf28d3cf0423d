package flags

import (
	"cmp"
	"regexp"
	"strings"
)

// isImage reports whether a word is an image reference of Docker or Incus. No name of ours has this form.
func isImage(word string) bool {
	return strings.Contains(word, ":") || strings.HasPrefix(word, "docker.io/")
}

// RemotePrefix starts the name of a template that was downloaded from the image server.
const RemotePrefix = "images-"

// TemplateName returns the template that stands for an image of Docker or Incus: debian-12 for debian:12 and
// debian:bookworm, busybox for busybox:latest, and images-debian-12 for images:debian/12. It returns any other word
// unchanged.
func TemplateName(word string) string {
	if !isImage(word) {
		return word
	}
	if alias, is := strings.CutPrefix(word, "images:"); is {
		return RemotePrefix + regexp.MustCompile(`[^a-z0-9.]`).ReplaceAllString(
			strings.ToLower(strings.TrimSuffix(alias, "/default")), "-",
		)
	}
	const name, tag = `([a-z0-9-]+)`, `([a-z0-9.-]+)`
	m := regexp.MustCompile(`^(?:docker://)?(?:docker\.io/)?(?:library/)?` + name + `(?::` + tag + `)?$`).
		FindStringSubmatch(word)
	switch {
	case m == nil:
		return word
	case m[2] == "" || m[2] == "latest":
		return m[1]
	}
	versions := map[string]string{
		"debian-bookworm": "debian-12", "debian-trixie": "debian-13", "ubuntu-jammy": "ubuntu-22.04",
		"ubuntu-noble": "ubuntu-24.04",
	}
	return cmp.Or(versions[m[1]+"-"+m[2]], m[1]+"-"+m[2])
}
