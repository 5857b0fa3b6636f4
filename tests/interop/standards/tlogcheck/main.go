// Tlogcheck verifies a C2SP tlog-proof with unmodified torchwood.
//
//	tlogcheck POLICY PROOF
//
// The proof's extra line must hold the log entry. The exit code is 0 for a valid proof, 1 for any other, and 2 for a
// usage error.
package main

import (
	"errors"
	"fmt"
	"os"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: tlogcheck POLICY PROOF")
		os.Exit(2)
	}
	if err := verify(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "tlogcheck:", err)
		os.Exit(1)
	}
	fmt.Println("verified")
}

func verify(policyFile, proofFile string) error {
	text, err := os.ReadFile(policyFile)
	if err != nil {
		return err
	}
	policy, err := torchwood.ParsePolicy(text)
	if err != nil {
		return fmt.Errorf("%s: %w", policyFile, err)
	}
	proof, err := os.ReadFile(proofFile)
	if err != nil {
		return err
	}
	entry, err := torchwood.ProofExtraData(proof)
	if err != nil {
		return fmt.Errorf("%s: %w", proofFile, err)
	}
	if len(entry) == 0 {
		return errors.New("the proof has no extra line with the log entry")
	}
	return torchwood.VerifyProof(policy, tlog.RecordHash(entry), proof)
}
