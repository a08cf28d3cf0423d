package session

import _ "embed" // the program that holds a session

//go:embed helper/helper-arm64
var sessionProgram string
