// Any caller with a session may call the service in greeter.toml, by its name or by its target.
@id("greeter")
permit (principal, action == Action::"read", resource)
when { resource in [Fqmn::"0xR:greeter.mcom", Fqmn::"0xS:0x001:greet"] };
