package templates

import (
	"context"
	"io"
	"maps"
	"net/http"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// formatHeader has the compression.Version of the sender of a request or response.
const formatHeader = "Vzcluster-Format"

// checkFormat fails unless a header from a peer states the format of this host.
func checkFormat(self, peer string, header http.Header) error {
	version, _ := strconv.Atoi(header.Get(formatHeader)) // 0 is refused
	return compression.CheckPeer(self, peer, version)
}

// serveCompressed is http.ServeContent with a body in the format of package compression. A range refers to the content,
// and its response is a stream of its own.
func serveCompressed(w http.ResponseWriter, r *http.Request, content io.ReadSeeker) {
	w.Header().Set(formatHeader, strconv.Itoa(compression.Version))
	body := compression.NewWriter(w)
	http.ServeContent(&compressedResponse{ResponseWriter: w, compressed: body}, r, "", time.Time{}, content)
	_ = body.Flush() // the receiver notices a broken connection
}

// compressedResponse compresses the body of a successful response.
type compressedResponse struct {
	http.ResponseWriter
	compressed io.Writer
	failed     bool
}

// WriteHeader implements http.ResponseWriter.
func (c *compressedResponse) WriteHeader(status int) {
	c.failed = status >= http.StatusMultipleChoices
	c.Header().Del("Content-Length")
	c.ResponseWriter.WriteHeader(status)
}

func (c *compressedResponse) Write(p []byte) (int, error) {
	if c.failed {
		return c.ResponseWriter.Write(p)
	}
	return c.compressed.Write(p)
}

// getCompressed requests what a host sends with serveCompressed. The body of the response is the content.
func (tc *Cache) getCompressed(
	ctx context.Context, host string, route api.Route, header http.Header,
) (*http.Response, error) {
	all := http.Header{formatHeader: {strconv.Itoa(compression.Version)}}
	maps.Copy(all, header)
	res, err := tc.Peers.Transfer(ctx, host, route, all)
	if err != nil {
		return nil, err
	}
	return res, decompressBody(tc.Host, host, res)
}

// decompressBody makes a response of serveCompressed return the content. It closes a response in another format.
func decompressBody(self, peer string, res *http.Response) error {
	if err := checkFormat(self, peer, res.Header); err != nil {
		res.Body.Close()
		return err
	}
	res.ContentLength = -1 // a length in the response is that of the compressed stream
	res.Body = struct {
		io.Reader
		io.Closer
	}{compression.NewReader(res.Body), res.Body}
	return nil
}
