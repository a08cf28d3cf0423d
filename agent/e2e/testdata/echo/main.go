// Command echo returns what it receives on port 7, over TCP and UDP. The first line of a TCP client names the
// connection. With "NAME dial NETWORK ADDRESS" it opens a connection, greets the server, and echoes there instead.
// It prints the name of each connection that ends. SIGUSR1 makes it send one byte on each TCP connection that has a
// name.
package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

func main() {
	packets, err := net.ListenPacket("udp", ":7")
	if err != nil {
		log.Fatal(err)
	}
	go echoPackets(packets)
	l, err := net.Listen("tcp", ":7")
	if err != nil {
		log.Fatal(err)
	}
	for {
		c, err := l.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go serve(c)
	}
}

// serve answers the first line with the address of the client.
func serve(c net.Conn) {
	defer c.Close()
	_ = c.(*net.TCPConn).SetKeepAlive(false) // a lost connection must be reported without its help
	line, _ := bufio.NewReader(c).ReadString('\n')
	fmt.Fprintln(c, c.RemoteAddr())
	words := strings.Fields(line)
	if len(words) == 4 && words[1] == "dial" {
		c.Close()
		var err error
		if c, err = (&net.Dialer{KeepAlive: -1}).Dial(words[2], words[3]); err != nil {
			log.Fatal(err)
		}
		fmt.Fprintln(c, "hello")
	}
	if len(words) > 0 {
		go speakOnSignal(c)
	}
	_, err := io.CopyBuffer(struct{ io.Writer }{c}, struct{ io.Reader }{c}, make([]byte, 1<<16))
	if len(words) > 0 {
		fmt.Println(words[0], "ended:", err)
	}
}

func speakOnSignal(c net.Conn) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	for range signals {
		if c.LocalAddr().Network() == "tcp" {
			fmt.Fprint(c, "!")
		}
	}
}

func echoPackets(c net.PacketConn) {
	for b := make([]byte, 1<<16); ; {
		if n, from, err := c.ReadFrom(b); err == nil {
			_, _ = c.WriteTo(b[:n], from)
		}
	}
}
