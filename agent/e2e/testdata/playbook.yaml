# TestGuestAnsible runs this playbook with and without pipelining. "here" is a directory on the control machine.
- hosts: web
  tasks:
    - assert: { that: [ansible_facts.hostname == "ansible", ansible_facts.user_id == "root"] }
    - user: { name: alice }
    - copy: { src: "{{ here }}/sent", dest: "/srv/a file's name", mode: "0640" }
    - file: { src: "/srv/a file's name", dest: /srv/link, state: link }
    - fetch: { src: /srv/link, dest: "{{ here }}/fetched", flat: true }
    - shell: { cmd: "cat; echo err >&2; exit 3", stdin: in }
      register: shell
      failed_when: shell.rc != 3 or shell.stdout != "in" or shell.stderr != "err"
      changed_when: false
    - become: true
      become_user: alice
      become_method: su
      block:
        - command: id -un
          register: id
          failed_when: id.stdout != "alice"
          changed_when: false
        - copy: { content: became, dest: /home/alice/became }

- hosts: web
  remote_user: alice
  tasks:
    - assert: { that: [ansible_facts.user_id == "alice"] }
    - copy: { content: own, dest: ~/own }
