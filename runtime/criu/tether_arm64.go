package criu

import _ "embed" // the library that is loaded into a restoring CRIU

//go:embed tether/tether-arm64
var tetherLibrary string
