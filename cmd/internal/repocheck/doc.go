// Package repocheck has the tests that check the repository itself: its import rules, comments, terms and Markdown
// files. They read the files, and compile none of them.
package repocheck
