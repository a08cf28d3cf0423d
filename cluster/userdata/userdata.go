// Package userdata reads the user data of cloud-init: it unpacks and checks the data, and finds the hostname in it.
//
// The one rule for callers: user data is a secret, so no message may quote it.
package userdata

import (
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/parser"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxPacked is the size limit in bytes before Unpack. It allows for base64.
const maxPacked = 2 * cluster.MaxUserData

// Unpack returns the text of user data that may be compressed with gzip, and may then be encoded as base64. It stops
// decompressing at a size that cluster.CheckUserData refuses.
func Unpack(data string) (string, error) {
	// Every format of cloud-init has a character that base64 lacks.
	if decoded, err := base64.StdEncoding.DecodeString(data); err == nil && len(decoded) > 0 {
		data = string(decoded)
	}
	if !strings.HasPrefix(data, "\x1f\x8b") {
		return data, nil
	}
	var text []byte
	z, err := gzip.NewReader(strings.NewReader(data))
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(z, cluster.MaxUserData+1))
	}
	if err != nil {
		return "", cluster.Refuse(cluster.ErrInvalid, "failed to decompress the user data: %v; compress it again", err)
	}
	return string(text), nil
}

// Read reads, unpacks and checks user data. It also checks the syntax of a cloud-config, because cloud-init boots
// without one that it cannot parse. Only clients call it, so that an agent parses no YAML of its users.
func Read(r io.Reader) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxPacked))
	if err != nil {
		return "", err
	}
	data, err := Unpack(string(b))
	if err != nil {
		return "", err
	}
	if err := cluster.CheckUserData(data); err != nil {
		return "", err
	}
	if first, _, _ := strings.Cut(strings.TrimSpace(data), "\n"); strings.TrimSpace(first) != "#cloud-config" {
		return data, nil
	}
	if _, err := parser.ParseBytes([]byte(data), 0, parser.AllowDuplicateMapKey()); err != nil {
		where := ""
		if syntax, ok := errors.AsType[yaml.Error](err); ok && syntax.GetToken() != nil {
			where = fmt.Sprintf(" in line %d", syntax.GetToken().Position.Line)
		}
		return "", fmt.Errorf("the cloud-config has invalid YAML%s", where)
	}
	return data, nil
}
