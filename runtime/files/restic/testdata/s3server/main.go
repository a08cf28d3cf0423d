// Command s3server is an S3 server for tests. It keeps objects in memory and checks the signature of each request.
// It is a module of its own, so that its libraries stay out of vzcluster's go.mod.
package main

import (
	"context"
	"log"
	"net/http"
	"os"

	"github.com/rclone/gofakes3"
	"github.com/rclone/gofakes3/s3mem"
)

type backend struct{ *s3mem.Backend }

// ListBucket ignores an empty delimiter, as S3 does. restic sends one, and s3mem would split keys at every character.
func (b backend) ListBucket(
	ctx context.Context, name string, prefix *gofakes3.Prefix, page gofakes3.ListBucketPage,
) (*gofakes3.ObjectList, error) {
	if prefix != nil && prefix.Delimiter == "" {
		prefix.HasDelimiter = false
	}
	return b.Backend.ListBucket(ctx, name, prefix, page)
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: s3server ADDRESS ACCESS-KEY SECRET-KEY")
	}
	s3 := gofakes3.New(backend{s3mem.New()}, gofakes3.WithV4Auth(map[string]string{os.Args[2]: os.Args[3]}))
	log.Fatal(http.ListenAndServe(os.Args[1], s3.Server()))
}
