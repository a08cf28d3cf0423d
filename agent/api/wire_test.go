package api_test

import (
	"encoding/json"
	"flag"
	"hash/crc32"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// fill sets every field of v to a nonzero value that depends only on its JSON key.
func fill(v reflect.Value, key string) {
	number := crc32.ChecksumIEEE([]byte(key))%9999 + 1
	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(int64(number), 0).UTC()))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				fill(v.Field(i), name)
			}
		}
		if c, ok := v.Addr().Interface().(*api.Container); ok && key != "" {
			c.LastMove, c.Notes, c.Progress = nil, nil, nil // never set in a nested container
		}
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), key)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), key)
	case v.Kind() == reflect.Map:
		k, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(k, "key")
		fill(elem, key)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(k, elem)
	case v.Kind() == reflect.String:
		v.SetString(key)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(number).Convert(v.Type()))
	}
}

func filled[T any]() *T {
	v := new(T)
	fill(reflect.ValueOf(v).Elem(), "")
	return v
}

func encode(t *testing.T, v any) []byte {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return append(b, '\n')
}

// checkGolden compares the JSON of an empty and of a filled T with a golden file.
func checkGolden[T any](t *testing.T) {
	t.Helper()
	file := filepath.Join("testdata", strings.ToLower(reflect.TypeFor[T]().Name())+".jsonl")
	got := append(encode(t, new(T)), encode(t, filled[T]())...)
	if *update {
		if err := os.WriteFile(file, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || string(got) != string(want) {
		t.Errorf("%s differs (%v); run with -update if the API change is intended\ngot:\n%swant:\n%s", file, err,
			got, want)
	}
}

func TestWireFormat(t *testing.T) {
	checkGolden[api.Container](t)
	checkGolden[api.Host](t)
	checkGolden[api.Operation](t)
	checkGolden[api.Orphan](t)
	checkGolden[api.RemovedHost](t)
	checkGolden[api.Adoption](t)
	checkGolden[api.Template](t)
	checkGolden[api.Volume](t)
	checkGolden[api.Network](t)
	checkGolden[api.Token](t)
}

// copyFields copies the fields that have the same name, at any depth.
func copyFields(to, from reflect.Value) {
	switch {
	case to.Type() == from.Type():
		to.Set(from)
	case from.Kind() == reflect.Pointer:
		copyFields(to, from.Elem())
	case to.Kind() == reflect.Pointer:
		to.Set(reflect.New(to.Type().Elem()))
		copyFields(to.Elem(), from)
	case to.Kind() == reflect.Slice:
		to.Set(reflect.MakeSlice(to.Type(), 1, 1))
		copyFields(to.Index(0), from.Index(0))
	case to.Kind() == reflect.Struct:
		if c, ok := from.Interface().(cluster.Container); ok {
			to.FieldByName("UserDataDigest").SetString(cluster.UserDataDigest(c.UserData))
		}
		for _, f := range reflect.VisibleFields(to.Type()) {
			if same := from.FieldByName(f.Name); same.IsValid() && (!f.Anonymous || f.Type == same.Type()) {
				copyFields(to.FieldByIndex(f.Index), same)
			}
		}
		if c, ok := to.Addr().Interface().(*api.Container); ok {
			c.HA.RPOMS, c.HA.MaxLagMS = int64(c.RPOMS), int64(c.MaxLagMS)
		}
	case from.Type() == reflect.TypeFor[cluster.Mount](): // a volume of a snapshot
		to.Set(from.FieldByName("Volume"))
	default:
		to.Set(from.Convert(to.Type()))
	}
}

// checkConversion checks that convert copies every field that From and To have in common.
func checkConversion[From, To any](t *testing.T, convert func(*From) To) {
	t.Helper()
	from := filled[From]()
	var want To
	copyFields(reflect.ValueOf(&want).Elem(), reflect.ValueOf(from).Elem())
	if got := convert(from); string(encode(t, got)) != string(encode(t, want)) {
		t.Errorf("%T:\ngot  %swant %s", want, encode(t, got), encode(t, want))
	}
}

func TestConversions(t *testing.T) {
	checkConversion(t, api.NewContainer)
	checkConversion(t, api.NewHost)
	checkConversion(t, api.NewOperation)
	checkConversion(t, api.NewAdoption)
	checkConversion(t, api.NewTemplate)
	checkConversion(t, api.NewVolume)
	checkConversion(t, api.NewNetwork)
	checkConversion(t, api.NewToken)
	checkConversion(t, (*api.Network).Record)
	checkConversion(t, func(o *cluster.Orphan) api.Orphan { return api.NewOrphan(o, "", 0) })
}
