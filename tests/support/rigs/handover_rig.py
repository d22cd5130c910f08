"""Changes the phase of a tenant in a cluster of tests/unit/coordinator/dispatch_rig.py, without a real move."""

from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.run.handover import change_home
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.coordinator.state.commands import InternalCommand


class ChangeHome(InternalCommand, frozen=True):
    is_part_of_move = True
    tenant: str
    home: TenantHome
    running: tuple

    def apply(self, t):
        change_home(t, self.tenant, self.home, self.running)


def change(cluster, phase, running=(), *, tenant="shop", is_unconfirmed=False):
    """Change the tenant's phase on every replica, as an entry of the log would."""
    command = ChangeHome(tenant, TenantHome(1, phase, "other", is_unconfirmed=is_unconfirmed), running)
    batch = c.Batch(cluster.coordinator.cluster_clock.now(), 0.5, 0, [command])
    for node in cluster.nodes.values():
        node.coordinator._on_applied(batch, apply(node.coordinator.state, batch))
