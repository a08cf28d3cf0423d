package api

import (
	"errors"
	"fmt"
	"net/http"
)

// Code classifies an error across processes. The CLI maps it to an exit code.
type Code string

// Error codes. An error without a code counts as CodeFailed.
const (
	CodeFailed   Code = "failed"
	CodeUsage    Code = "usage"
	CodeNotFound Code = "not_found"
	CodeConflict Code = "conflict" // a name, CTID or address is taken, or another operation is in progress
	CodeNoFit    Code = "cannot_be_placed"
	CodeNoQuorum Code = "no_quorum"
	CodeMethod   Code = "method_not_allowed"
	CodeTooLarge Code = "too_large" // the request body
	CodeTimeout  Code = "timed_out"
	CodeRefused  Code = "refused" // by preflight or policy
	CodeQuota    Code = "quota_exceeded"
	CodeDenied   Code = "denied"
	CodeStale    Code = "stale"  // the owner, generation or operation has changed
	CodeLocked   Code = "locked" // an operation on the container is in progress

	CodeUpgradeRequired Code = "upgrade_required" // an agent or the client is too old for the request
	CodeUnauthenticated Code = "unauthenticated"  // the API token is missing, invalid, expired or revoked
	CodeRateLimited     Code = "rate_limited"     // too many failed logins, changes or open requests
	CodeTOTPRequired    Code = "totp_required"    // the password is right, and the request lacks the TOTP code
)

// Error is an API error. Message says what failed, and Hint says what to do next.
type Error struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	// Operation is the ID of the operation that continues after a timeout.
	Operation string `json:"operation,omitempty"`
	// Cause names an error that another agent acts on. It is more specific than Code, and not meant for users.
	Cause string `json:"cause,omitempty" hidden:"true"`
}

// Error returns the message, followed by the hint.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + "; " + e.Hint
}

// Errorf returns an Error with a formatted message. The hint may be empty.
func Errorf(code Code, hint, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...), Hint: hint}
}

// CodeOf returns the code of the Error in err's chain, or CodeFailed.
func CodeOf(err error) Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return CodeFailed
}

// DeniesAccess reports whether the agent does not accept the caller, or the client does not trust the agent. Do not
// repeat such a request: each attempt may count as a failed login.
func (c Code) DeniesAccess() bool {
	return c == CodeUnauthenticated || c == CodeDenied || c == CodeRateLimited
}

// Exit returns the CLI's exit code.
func (c Code) Exit() int {
	switch c {
	case CodeUsage:
		return 2
	case CodeNotFound:
		return 3
	case CodeNoFit:
		return 4
	case CodeNoQuorum:
		return 5
	case CodeTimeout:
		return 6
	case CodeRefused, CodeQuota, CodeUpgradeRequired:
		return 7
	}
	return 1
}

// HTTP returns the HTTP status code.
func (c Code) HTTP() int {
	switch c {
	case CodeUsage:
		return http.StatusBadRequest
	case CodeNotFound:
		return http.StatusNotFound
	case CodeConflict, CodeStale, CodeLocked:
		return http.StatusConflict
	case CodeNoFit, CodeRefused, CodeUpgradeRequired:
		return http.StatusUnprocessableEntity
	case CodeNoQuorum:
		return http.StatusServiceUnavailable
	case CodeTimeout:
		return http.StatusGatewayTimeout
	case CodeUnauthenticated:
		return http.StatusUnauthorized
	case CodeRateLimited:
		return http.StatusTooManyRequests
	case CodeMethod:
		return http.StatusMethodNotAllowed
	case CodeTooLarge:
		return http.StatusRequestEntityTooLarge
	case CodeDenied, CodeQuota, CodeTOTPRequired:
		return http.StatusForbidden
	}
	return http.StatusInternalServerError
}
