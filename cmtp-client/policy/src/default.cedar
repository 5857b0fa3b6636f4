// What this node allows of what a token's scope covers. The node made this file at its first start; change it as you like.
// What you save is in force within a second; what can't be read changes nothing, and the node's log says why. Try first:
//
//   cmtpd policy check
//   cmtpd policy explain --as did:key:z6Mk... --target 0xS:echo
//
// Nothing is allowed that no `permit` permits, and what a `forbid` forbids is denied, whatever permits it. All files of this
// folder whose names end in .cedar count together. The language is Cedar: https://docs.cedarpolicy.com
//
// principal        Persona::"did:key:z6Mk...": who asks; groups come from `cmtpd member` or an identity provider:
//                  principal in Group::"editors", principal.hasTag("country") && principal.getTag("country") == "ch"
// action           read, write, publish, subscribe, register or deploy
// resource         Fqmn::"0xS:0x001:color", in Fqmn::"0xS:0x001" and in Fqmn::"0xS"; spelled with 0xS for a write, too
// context.granted  "operator" where you granted the token (cmtpd grant), "session" where a session did
//
// The log's proofs (0xI:log) and sessions (0xI:session) are for everybody, and not judged here.

// What you grant by hand is allowed as far as its scope goes.
@id("operator")
permit (principal, action, resource)
when { context.granted == "operator" };

// Everybody may try the node, and ask it for the time.
@id("everybody")
permit (principal, action == Action::"read", resource)
when { resource in [Fqmn::"0xS:echo", Fqmn::"0xS:time"] };

// More of this kind:
//
// @id("editors")
// permit (principal in Group::"editors", action in [Action::"read", Action::"write"], resource in Fqmn::"0xS:0x001");
//
// @id("no-deploys")
// forbid (principal, action == Action::"deploy", resource) unless { context.granted == "operator" };
