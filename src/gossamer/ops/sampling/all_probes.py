"""Lists the probes that the monitor sends beside INFO."""

from typing import Final

from gossamer.ops.sampling import sentinel_views
from gossamer.ops.sampling.absent_commands import ABSENT_COMMANDS
from gossamer.ops.sampling.acl_log import ACL_LOG
from gossamer.ops.sampling.client_list import CLIENT_LIST
from gossamer.ops.sampling.event_channels import EVENT_CHANNELS
from gossamer.ops.sampling.key_survey import KEY_SURVEY
from gossamer.ops.sampling.latency_events import LATENCY_EVENTS
from gossamer.ops.sampling.probes import Probe
from gossamer.ops.sampling.replication_settings import SETTINGS
from gossamer.ops.sampling.setting_changes import ALL_SETTINGS
from gossamer.ops.sampling.slow_log import LARGE_REPLIES, SLOW_LOG
from gossamer.ops.sampling.standby_view import STANDBY
from gossamer.ops.sampling.write_refusal import WRITE_REFUSAL

PROBES: Final[tuple[Probe, ...]] = (
    SLOW_LOG,
    LARGE_REPLIES,
    LATENCY_EVENTS,
    ACL_LOG,
    CLIENT_LIST,
    ALL_SETTINGS,
    ABSENT_COMMANDS,
    EVENT_CHANNELS,
    WRITE_REFUSAL,
    KEY_SURVEY,
    SETTINGS,
    sentinel_views.VIEW,
    sentinel_views.QUORUM,
    sentinel_views.OWN_ID,
    sentinel_views.LAST_OFFSET,
    STANDBY,
)
