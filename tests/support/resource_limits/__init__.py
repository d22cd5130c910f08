"""What the tests of steps with `resources` do, both here and in a virtual machine whose kernel holds the limits."""
