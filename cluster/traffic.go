package cluster

// Traffic counts the bytes and packets that a container received and sent, for local networks and for all others.
type Traffic struct {
	LocalIn           int64 `json:"local_in"`
	LocalInPackets    int64 `json:"local_in_packets"`
	LocalOut          int64 `json:"local_out"`
	LocalOutPackets   int64 `json:"local_out_packets"`
	OutsideIn         int64 `json:"outside_in"`
	OutsideInPackets  int64 `json:"outside_in_packets"`
	OutsideOut        int64 `json:"outside_out"`
	OutsideOutPackets int64 `json:"outside_out_packets"`
}

// Plus returns the sum.
func (t Traffic) Plus(o Traffic) Traffic {
	return Traffic{
		t.LocalIn + o.LocalIn, t.LocalInPackets + o.LocalInPackets, t.LocalOut + o.LocalOut,
		t.LocalOutPackets + o.LocalOutPackets,
		t.OutsideIn + o.OutsideIn, t.OutsideInPackets + o.OutsideInPackets, t.OutsideOut + o.OutsideOut,
		t.OutsideOutPackets + o.OutsideOutPackets,
	}
}
