"""Listeners for test calls: temporary webhook URLs that capture one request as sample data, and start nothing."""
