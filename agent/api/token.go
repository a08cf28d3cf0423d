package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Token describes a join token, without its secret.
type Token struct {
	ID      string    `json:"id"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	UsedBy  string    `json:"used_by,omitempty"`
}

// NewToken converts a stored token.
func NewToken(t *cluster.Token) Token {
	return Token{
		ID: t.ID, Created: t.Created, Expires: t.Expires, UsedBy: t.UsedBy,
	}
}

// TokenRequest creates a join token.
type TokenRequest struct {
	TTL Duration `json:"ttl,omitempty"` // 0: one hour
}

// TokenReply holds a new token. Its secret cannot be retrieved later.
type TokenReply struct {
	Token   string    `json:"token"`
	ID      string    `json:"id"`
	Expires time.Time `json:"expires"`
}
