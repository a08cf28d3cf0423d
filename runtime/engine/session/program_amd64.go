package session

import _ "embed" // the program that holds a session

//go:embed helper/helper-amd64
var sessionProgram string
