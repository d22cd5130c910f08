"""Listeners for test calls: temporary webhook URLs that capture a request as sample data, and start nothing."""
