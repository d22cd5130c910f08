/** The actions that the command palette offers. Each one is a link to the page that has its form. */

import { href } from "../../route"
import type { Permission } from "../../session"

const action = (title: string, keywords: string, may: Permission, target: string) => ({
  title,
  keywords: `new create add ${keywords}`,
  may,
  target,
})

export const ACTIONS = [
  action(
    "Create webhook",
    "trigger HTTP endpoint",
    "workflows:write",
    href(["triggers"], { new: "webhook" }),
  ),
  action("Create schedule", "trigger cron timer", "workflows:write", href(["triggers"], { new: "1" })),
  action("Create connection", "credentials database", "workflows:write", href(["connections"])),
  action("Create secret", "password API key", "workflows:write", href(["secrets"], { new: "1" })),
  action("Create API token", "user invite key login", "access:manage", href(["access"], { new: "token" })),
  action("Install integration", "package plugin app", "cluster:admin", href(["integrations"])),
  action("Add a node", "join cluster worker server", "cluster:admin", href(["cluster"], { add: "1" })),
]
