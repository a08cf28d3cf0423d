// Package docs embeds the documents that the agent serves. The test of agent/api/openapi generates them.
//
// The one rule for callers: do not edit openapi.json by hand.
package docs

import _ "embed"

// OpenAPI is the OpenAPI document of the agent's API.
//
//go:embed openapi.json
var OpenAPI string
