package adapt

import (
	"encoding/binary"
	"net/netip"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/timers"
)

// Field numbers of CRIU's file_entry and inet_sk_entry.
const (
	fileSocket                  = 4
	socketType                  = 4
	socketProtocol, socketState = 5, 6
	localPort, remotePort       = 7, 8
	localAddress, remoteAddress = 11, 12
)

// sockets translates the addresses of all IP sockets, and lets the restore reset the TCP connections with the outside.
func sockets(images string, r runtime.Renaming) error {
	if err := timers.UndoFix(images); err != nil {
		return err
	}
	var external []tcp.Ends
	translate := func(socket imagefile.Message) imagefile.Message {
		edited, reset := translateSocket(socket, r)
		external = append(external, reset...)
		return edited
	}
	file := filepath.Join(images, imagefile.FilesName)
	err := edit(imagefile.Files, file, func(entry imagefile.Message) imagefile.Message {
		return entry.Within(fileSocket, translate)
	})
	if err != nil {
		return err
	}
	return tcp.Adapt(images, r, external)
}

// translateSocket edits an inet_sk_entry. It also returns its new ends if it is a TCP connection with the outside.
func translateSocket(socket imagefile.Message, r runtime.Renaming) (imagefile.Message, []tcp.Ends) {
	local := addressIn(socket, localAddress)
	remote := addressIn(socket, remoteAddress)
	edited := withAddress(socket, localAddress, r.Address(local))
	edited = withAddress(edited, remoteAddress, r.Address(remote))

	isTCP := socket.Varint(socketProtocol) == unix.IPPROTO_TCP && socket.Varint(socketType) == unix.SOCK_STREAM
	isConnected := socket.Varint(remotePort) != 0 && socket.Varint(socketState) != unix.BPF_TCP_CLOSE
	if !isTCP || !isConnected || r.IsInternal(local, remote) {
		return edited, nil
	}
	return edited, []tcp.Ends{{
		Local:  netip.AddrPortFrom(r.Address(local).Unmap(), uint16(socket.Varint(localPort))),
		Remote: netip.AddrPortFrom(remote.Unmap(), uint16(socket.Varint(remotePort))),
	}}
}

// addressIn decodes an address, which CRIU stores as one or four integers with the bytes in memory order. It returns
// the zero value for anything else.
func addressIn(socket imagefile.Message, field imagefile.Field) netip.Addr {
	var raw []byte
	for _, word := range socket.Varints(field) {
		raw = binary.NativeEndian.AppendUint32(raw, uint32(word))
	}
	address, _ := netip.AddrFromSlice(raw)
	return address
}

func withAddress(socket imagefile.Message, field imagefile.Field, address netip.Addr) imagefile.Message {
	if address == addressIn(socket, field) {
		return socket
	}
	socket = socket.Without(field)
	for word := range slices.Chunk(address.AsSlice(), 4) {
		socket = append(socket, imagefile.VarintField(field, uint64(binary.NativeEndian.Uint32(word)))...)
	}
	return socket
}
