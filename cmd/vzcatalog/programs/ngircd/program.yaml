title: ngIRCd
packages: [ngircd]
units: [ngircd]
state: none
