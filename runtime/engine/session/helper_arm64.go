package session

import _ "embed" // for the helper program

//go:embed helper/helper-arm64
var helperProgram string
