package client_test

import (
	"context"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// filled returns a value of a type in which no string, number or flag is zero.
func filled(kind reflect.Type, depth int) reflect.Value {
	v := reflect.New(kind).Elem()
	if depth == 0 {
		return v
	}
	switch kind.Kind() {
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint64:
		v.SetUint(1)
	case reflect.Pointer:
		v.Set(filled(kind.Elem(), depth-1).Addr())
	case reflect.Slice:
		v.Set(reflect.Append(v, filled(kind.Elem(), depth-1)))
	case reflect.Struct:
		for i := range kind.NumField() {
			if v.Field(i).CanSet() {
				v.Field(i).Set(filled(kind.Field(i).Type, depth-1))
			}
		}
	}
	return v
}

// Each method is called with all of its options, and the route must declare every query parameter that arrives.
func TestRoutesAcceptTheQueriesOfAllMethods(t *testing.T) {
	var queried sync.Map
	mux := http.NewServeMux()
	for _, info := range api.Routes() {
		mux.HandleFunc(string(info.Route), func(w http.ResponseWriter, r *http.Request) {
			if err := info.CheckQuery(r.URL.RawQuery); err != nil {
				t.Errorf("%s: %v", info.Route, err)
			}
			for name := range r.URL.Query() {
				queried.Store(string(info.Route)+"?"+name, true)
			}
			w.WriteHeader(http.StatusForbidden)
		})
	}
	for _, method := range reflect.ValueOf(serve(t, mux)).Methods() {
		parameters := slices.Collect(method.Type().Ins())
		if len(parameters) == 0 || parameters[0] != reflect.TypeFor[context.Context]() {
			continue
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		args := []reflect.Value{reflect.ValueOf(ctx)}
		for _, kind := range parameters[1:] {
			switch {
			case kind == reflect.TypeFor[io.Reader]():
				args = append(args, reflect.ValueOf(strings.NewReader("")))
			case kind == reflect.TypeFor[api.Route]():
				args = append(args, reflect.ValueOf(api.RouteStatus))
			case method.Type().IsVariadic() && len(args) == len(parameters)-1:
				args = append(args, filled(kind.Elem(), 3))
			default:
				args = append(args, filled(kind, 3))
			}
		}
		method.Call(args)
		cancel()
	}
	if _, seen := queried.Load(string(api.RouteStoragePoolDelete) + "?force"); !seen {
		t.Error("the methods were not called with their options")
	}
}
