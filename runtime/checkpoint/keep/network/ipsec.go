package network

import (
	"bytes"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// XFRM_MSG_SETDEFAULT and XFRM_MSG_GETDEFAULT
const setIPsecDefaults, getIPsecDefaults = 0x27, 0x28

// readIPsecDefaults returns what happens to packets that match no IPsec policy, or nil if all of them are accepted.
func readIPsecDefaults() ([]byte, error) {
	const directions, block = 3, 1
	request := nl.NewNetlinkRequest(getIPsecDefaults, 0)
	request.AddRawData(make([]byte, 4))
	answers, err := request.Execute(unix.NETLINK_XFRM, 0)
	if unsupported(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the default IPsec policies: %w", err)
	}
	for _, m := range answers {
		if len(m) >= directions && bytes.IndexByte(m[:directions], block) >= 0 {
			return m, nil
		}
	}
	return nil, nil
}

func writeIPsecDefaults(saved []byte) error {
	if saved == nil {
		return nil
	}
	if err := execute(unix.NETLINK_XFRM, setIPsecDefaults, 0, saved); err != nil {
		return fmt.Errorf("failed to set the default IPsec policies: %w", err)
	}
	return nil
}
