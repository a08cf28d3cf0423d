package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// CreateManyRequest creates several containers, which are placed together.
type CreateManyRequest struct {
	Containers      []CreateRequest `json:"containers"`
	WaitForCapacity bool            `json:"wait_for_capacity,omitempty"`
}

// MaxCreate is the maximum number of containers in a CreateManyRequest.
const MaxCreate = 10_000

// Created describes one container created by a CreateManyRequest.
type Created struct {
	ID        int                    `json:"id"`
	Name      string                 `json:"name"`
	Project   string                 `json:"project"`
	Host      string                 `json:"host"` // empty while it waits for capacity
	State     cluster.ContainerState `json:"state"`
	Addresses []string               `json:"addresses"`
	Why       string                 `json:"why"`
	Notes     []string               `json:"notes,omitempty"` // messages for the user, one sentence each

	Ports       []cluster.PublishedPort `json:"publish,omitempty"`
	PublishedAt string                  `json:"published_at,omitempty"` // as in Container
}

// PlaceReply explains a placement.
type PlaceReply struct {
	Host  string      `json:"host"` // empty if the container fits nowhere
	Why   string      `json:"why"`
	Hosts []PlaceHost `json:"hosts"` // the result for every host
	// If the container fits only after lower-priority containers are migrated, CapacityOn is the host and Moves are
	// those migrations.
	CapacityOn string         `json:"capacity_on,omitempty"`
	Moves      []cluster.Move `json:"moves,omitempty"`
}

// PlaceHost says whether a container fits on one host, and why.
type PlaceHost struct {
	Host   string            `json:"host"`
	Fits   bool              `json:"fits"`
	Score  float64           `json:"score"`
	Free   cluster.Resources `json:"free"`
	Reason string            `json:"reason"`
}

// CapacityReply says how many more containers of a given size fit.
type CapacityReply struct {
	Now       int    `json:"now"`
	AfterLoss int    `json:"after_loss"` // after losing any one host and placing its protected containers elsewhere
	Worst     string `json:"worst"`      // the host whose loss gives AfterLoss
	// Idle is the number that would fit now if they used no memory and no disk space. So many can be created.
	Idle int `json:"idle"`
	// ExpectedRAM is what each is expected to use, in bytes. It is absent if reservations rule out a shortage.
	ExpectedRAM  int64 `json:"expected_ram,omitempty"`
	ExpectedDisk int64 `json:"expected_disk,omitempty"` // like expected_ram
	// Warnings names the overcommitted hosts whose relief would take too long.
	Warnings []string `json:"warnings,omitempty"`
}

// WhatIfReply describes the effect of losing a host. Its own fields say where the containers without high availability
// could be created again.
type WhatIfReply struct {
	HostLoss
	Host      string         `json:"host"`
	Why       string         `json:"why"`       // one-sentence summary
	Protected int            `json:"protected"` // number of protected containers on the host
	Homes     []cluster.Move `json:"homes"`     // where they would be placed
	Unplaced  []Unplaced     `json:"unplaced"`  // those that would fit nowhere
	// Short has a sentence for each host that the failovers would leave short of memory.
	Short []string `json:"short,omitempty"`
}

// Unplaced is a container that would fit on no host.
type Unplaced struct {
	Container int    `json:"container"`
	Name      string `json:"name"`
	Why       string `json:"why"`
}
