package userdata

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/mail"
	"regexp"
	"slices"
	"strings"
)

// Names returns the hostname and the fully qualified name that user data asks for, by the rules of cloud-init on
// Debian. Each is empty if the data has none, and may be invalid. A name that is only known in the container, such as
// one from a Jinja expression or an #include, does not count.
func Names(data string) (hostname, fqdn string) {
	keys := map[string]string{}
	for _, config := range cloudConfigs(data) {
		maps.Copy(keys, topLevel(config))
	}
	isOn := func(key string) bool {
		return slices.Contains([]string{"true", "yes", "on", "1"}, strings.ToLower(keys[key]))
	}
	hostname = keys["hostname"]
	fqdn = strings.TrimSuffix(keys["fqdn"], ".")
	if fqdn == "" && strings.Contains(hostname, ".") {
		fqdn = strings.TrimSuffix(hostname, ".")
		hostname = ""
	}
	switch {
	case isOn("preserve_hostname"):
		hostname = ""
	case isOn("prefer_fqdn_over_hostname") && fqdn != "":
		hostname = fqdn
	case hostname == "":
		hostname, _, _ = strings.Cut(fqdn, ".")
	}
	return hostname, fqdn
}

// FQDN returns the fully qualified name in user data if it belongs to a container's hostname, and otherwise "".
func FQDN(data, hostname string) string {
	asked, fqdn := Names(data)
	belongs := asked == hostname || strings.HasPrefix(fqdn, hostname+".")
	if !belongs || !domainName.MatchString(fqdn) {
		return ""
	}
	return fqdn
}

var (
	domainName   = regexp.MustCompile(`^[\w.-]{1,253}$`)
	configHeader = regexp.MustCompile(`(?i)^\s*(?:## *template: *jinja\s+)?#cloud-config\s`)
	// scalarLine matches a key with a value on the same line, each with or without quotes.
	scalarLine = regexp.MustCompile(`^["']?(\w+)["']? *:\s+(?:&\S+ +)?["']?([^"'#{]*?)["']?(?:\s+#.*)?$`)
)

// cloudConfigs returns the data itself or the parts of a MIME archive, as far as they are cloud-configs.
func cloudConfigs(data string) (configs []string) {
	if configHeader.MatchString(data) {
		return []string{data}
	}
	if data == "" || data[0] == '#' {
		return nil
	}
	message, err := mail.ReadMessage(strings.NewReader(data))
	if err != nil {
		return nil
	}
	_, parameters, _ := mime.ParseMediaType(message.Header.Get("Content-Type")) // NextPart fails without a boundary
	parts := multipart.NewReader(message.Body, parameters["boundary"])
	for {
		part, err := parts.NextPart()
		if err != nil {
			return configs
		}
		var body io.Reader = part
		if strings.EqualFold(part.Header.Get("Content-Transfer-Encoding"), "base64") {
			body = base64.NewDecoder(base64.StdEncoding, part)
		}
		text, _ := io.ReadAll(body) // cloud-init also uses a part that has no end
		kind, _, _ := mime.ParseMediaType(part.Header.Get("Content-Type"))
		if kind == "text/cloud-config" || configHeader.Match(text) {
			configs = append(configs, string(text))
		}
	}
}

// topLevel returns the simple values of the outermost keys of a document in JSON or in YAML's block style. It needs no
// YAML parser, so it also reads Jinja templates, and its cost is linear for any input.
func topLevel(config string) map[string]string {
	lines := slices.DeleteFunc(strings.Split(config, "\n"), func(line string) bool {
		line = strings.TrimSpace(line)
		return line == "" || line == "---" || line[0] == '#'
	})
	if len(lines) == 0 {
		return nil
	}
	keys := map[string]string{}
	var object map[string]json.RawMessage
	if json.Unmarshal([]byte(strings.Join(lines, "\n")), &object) == nil {
		for key, value := range object {
			keys[key] = strings.Trim(string(value), `"`)
		}
	}
	indent := strings.TrimSuffix(lines[0], strings.TrimLeft(lines[0], " "))
	for _, line := range lines {
		line = strings.TrimRight(strings.TrimPrefix(line, indent), " \t\r")
		if m := scalarLine.FindStringSubmatch(line); m != nil {
			keys[m[1]] = m[2]
		}
	}
	maps.DeleteFunc(keys, func(_, value string) bool { return value == "null" || value == "~" })
	return keys
}
