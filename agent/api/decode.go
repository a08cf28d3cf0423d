package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Decode decodes a request body into to. It fails with CodeUsage on unknown fields and on data after the value.
func Decode(body []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode(to)
	if err == nil && len(bytes.TrimSpace(body[d.InputOffset():])) > 0 {
		err = errors.New("there is data after the JSON value")
	}
	if err == nil || errors.As(err, new(*Error)) {
		return err
	}
	return invalidRequest(err, "")
}

// invalidRequest explains an error of the JSON decoder. key is the field that was decoded by itself, or "".
func invalidRequest(err error, key string) error {
	if wrong := (*json.UnmarshalTypeError)(nil); errors.As(err, &wrong) {
		where := "the value"
		if field := cmp.Or(wrong.Field, key); field != "" {
			where = strconv.Quote(field[strings.LastIndexByte(field, '.')+1:])
		}
		err = fmt.Errorf("%s cannot be a JSON %s", where, wrong.Value)
	}
	return Errorf(CodeUsage, "/v1/openapi.json describes the fields", "invalid request: %s",
		strings.TrimPrefix(err.Error(), "json: "))
}
