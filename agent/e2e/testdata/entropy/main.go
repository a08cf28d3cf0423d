// Command entropy answers each connection to port 7 with bytes from crypto/rand. It draws some before it listens.
package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"net"
	"runtime"
)

func main() {
	runtime.LockOSThread() // each thread has its own state of getrandom
	_ = rand.Text()
	l, err := net.Listen("tcp", ":7")
	if err != nil {
		log.Fatal(err)
	}
	for {
		c, err := l.Accept()
		if err != nil {
			log.Fatal(err)
		}
		fmt.Fprintln(c, rand.Text())
		c.Close()
	}
}
