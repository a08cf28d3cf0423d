package state

import "github.com/vzcluster/vzcluster/cluster"

// SetAutomation replaces the automation settings and returns the *Automation.
type SetAutomation struct {
	Automation cluster.Automation `json:"automation"`
}

func (c SetAutomation) apply(s *State) (any, error) {
	if err := c.Automation.Check(); err != nil {
		return nil, err
	}
	a := c.Automation
	s.automation = &a
	s.touch()
	return &a, nil
}

// Automation returns the automation settings.
func (s *State) Automation() cluster.Automation {
	if s.automation == nil {
		return cluster.Automation{}
	}
	return *s.automation
}

// SetPolicy replaces the placement policy and returns the *Policy. Existing containers stay, even if they exceed it.
type SetPolicy struct {
	Policy cluster.Policy `json:"policy"`
}

func (c SetPolicy) apply(s *State) (any, error) {
	if err := c.Policy.Check(); err != nil {
		return nil, err
	}
	if c.Policy != s.policy {
		s.policy = c.Policy
		s.applyPolicy()
		s.touch()
	}
	return &c.Policy, nil
}
