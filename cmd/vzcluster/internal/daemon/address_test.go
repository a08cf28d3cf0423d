package daemon

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
)

func TestWatchAddress(t *testing.T) {
	for detected, want := range map[string]error{
		"a,a,a": nil, "a,,,,a": nil, "b,a,b,c": nil, "a,,b,b": errAddressChanged,
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			left := strings.Split(detected, ",")
			err := watchAddress(ctx, "a", func() (next string) {
				if next, left = left[0], left[1:]; len(left) == 0 {
					cancel()
				}
				return next
			})
			if !errors.Is(err, want) {
				t.Errorf("after %s: got %v, want %v", detected, err, want)
			}
		})
	}
}
