title: FRR with BGP and next-hop objects
packages: [frr]
units: [frr]
state: none
