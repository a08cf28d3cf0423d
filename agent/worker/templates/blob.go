package templates

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// An interrupted download is resumed up to maxResumes times, each after resumeDelay.
const (
	maxResumes  = 5
	resumeDelay = 500 * time.Millisecond
)

// blob downloads a template from another host and resumes after broken connections. The caller verifies the digest.
type blob struct {
	ctx     context.Context
	request func(ctx context.Context, header http.Header) (*http.Response, error)
	delay   time.Duration

	body  io.ReadCloser
	etag  string // ETag of the first response
	n     int64  // bytes received
	size  int64  // total size, or -1 if unknown
	tries int
}

func openBlob(
	ctx context.Context, pause time.Duration, request func(context.Context, http.Header) (*http.Response, error),
) (*blob, error) {
	res, err := request(ctx, nil)
	if err != nil {
		return nil, err
	}
	return &blob{
		ctx: ctx, request: request, delay: pause, body: res.Body, etag: res.Header.Get("ETag"), size: res.ContentLength,
	}, nil
}

// Read implements io.Reader.
func (b *blob) Read(p []byte) (int, error) {
	for {
		n, err := b.body.Read(p)
		b.n += int64(n)
		complete := b.size < 0 || b.n >= b.size
		ended := err == io.EOF && complete
		if n > 0 || err == nil || ended {
			if !ended {
				err = nil // the next call gets the error again
			}
			return n, err
		}
		if resumeErr := b.resume(); resumeErr != nil {
			return 0, fmt.Errorf("template download was interrupted after %d bytes: %w", b.n, err)
		}
	}
}

// resume requests the rest.
func (b *blob) resume() (err error) {
	for b.etag != "" && b.tries < maxResumes {
		b.tries++
		if err := wait.Sleep(b.ctx, b.delay); err != nil {
			return err
		}
		var res *http.Response
		res, err = b.request(b.ctx, http.Header{"Range": {fmt.Sprintf("bytes=%d-", b.n)}, "If-Range": {b.etag}})
		if err != nil {
			continue
		}
		b.body.Close()
		b.body = res.Body
		if res.StatusCode == http.StatusPartialContent {
			return nil
		}
		return fmt.Errorf("the template changed during the download: %s", res.Status)
	}
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return err
}

// Close implements io.Closer.
func (b *blob) Close() error { return b.body.Close() }
