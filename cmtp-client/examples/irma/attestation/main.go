// Command attestation verifies that an operator signed "I run the CMTP node DID" with IRMA, and prints
// the attributes of the signature. See docs/identity/irma.md.
//
//	attestation SCHEMES DID <signature.json
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/privacybydesign/irmago/irma"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: attestation SCHEMES DID <signature.json")
	}
	if err := verify(os.Args[1], os.Args[2]); err != nil {
		log.Fatal("not attested: ", err)
	}
}

func verify(schemes, did string) error {
	config, err := irma.NewConfiguration(schemes, irma.ConfigurationOptions{ReadOnly: true})
	if err != nil {
		return err
	}
	if err := config.ParseFolder(); err != nil {
		return err
	}
	var signature irma.SignedMessage
	if err := json.NewDecoder(os.Stdin).Decode(&signature); err != nil {
		return err
	}
	if signature.Message != "I run the CMTP node "+did {
		return fmt.Errorf("the signed text is %q", signature.Message)
	}
	if signature.Timestamp == nil {
		return errors.New("the signature has no timestamp")
	}
	disclosed, status, err := signature.Verify(config, nil)
	if err != nil {
		return err
	}
	if status != irma.ProofStatusValid {
		return fmt.Errorf("the signature is %s", status)
	}
	fmt.Println("signed on", time.Unix(signature.Timestamp.Time, 0).UTC().Format(time.DateOnly), "by")
	for _, attributes := range disclosed {
		for _, attribute := range attributes {
			if attribute.RawValue != nil {
				fmt.Printf("  %s = %q\n", attribute.Identifier, *attribute.RawValue)
			}
		}
	}
	return nil
}
