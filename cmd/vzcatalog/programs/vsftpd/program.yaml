title: vsftpd
packages: [vsftpd]
units: [vsftpd]
state: disk
