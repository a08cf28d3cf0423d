package session

import _ "embed" // for the helper program

//go:embed helper/helper-amd64
var helperProgram string
