package supervisor

import _ "embed" // for the program

//go:embed program/init-arm64
var program string
