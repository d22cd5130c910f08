"""Access to the operating system and the interpreter: clocks, files, sockets, threads and the event loop."""
