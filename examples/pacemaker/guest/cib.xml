<cib validate-with="pacemaker-4.0" admin_epoch="0" epoch="1" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="stonith-action" name="stonith-action" value="off"/>
        <nvpair id="stonith-timeout" name="stonith-timeout" value="180s"/>
        <nvpair id="fence-reaction" name="fence-reaction" value="panic"/>
        <nvpair id="dc-deadtime" name="dc-deadtime" value="10s"/>
        <!-- An emulated processor always looks overloaded, and Pacemaker would run one action at a time. -->
        <nvpair id="load-threshold" name="load-threshold" value="0%"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="guest1"/>
      <node id="2" uname="guest2"/>
    </nodes>
    <resources>
      <primitive id="fencing" class="stonith" type="fence_scsi">
        <instance_attributes id="fencing-parameters">
          <nvpair id="fencing-devices" name="devices" value="/dev/sda"/>
          <nvpair id="fencing-hosts" name="pcmk_host_list" value="guest1 guest2"/>
          <!-- The keys and the reservation outlast a restart of the array. -->
          <nvpair id="fencing-aptpl" name="aptpl" value="1"/>
          <!-- guest2 wins a split: guest1 is fenced at once, and reboots before it can fence guest2. -->
          <nvpair id="fencing-delay" name="pcmk_delay_base" value="guest1:0s;guest2:30s"/>
        </instance_attributes>
        <meta_attributes id="fencing-meta">
          <nvpair id="fencing-provides" name="provides" value="unfencing"/>
        </meta_attributes>
      </primitive>
      <group id="service">
        <primitive id="disk" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="disk-parameters">
            <nvpair id="disk-device" name="device" value="/dev/sda"/>
            <nvpair id="disk-directory" name="directory" value="/srv/shared"/>
            <nvpair id="disk-fstype" name="fstype" value="ext4"/>
            <nvpair id="disk-options" name="options" value="noatime,errors=remount-ro,data_err=abort"/>
          </instance_attributes>
          <operations>
            <op id="disk-monitor" name="monitor" interval="60s">
              <!-- Level 20 writes a file, and so finds a file system that has become read-only. -->
              <instance_attributes id="disk-monitor-parameters">
                <nvpair id="disk-monitor-level" name="OCF_CHECK_LEVEL" value="20"/>
              </instance_attributes>
            </op>
          </operations>
        </primitive>
        <primitive id="records" class="systemd" type="records">
          <operations>
            <op id="records-monitor" name="monitor" interval="20s"/>
          </operations>
        </primitive>
        <primitive id="address" class="ocf" provider="heartbeat" type="IPaddr2">
          <instance_attributes id="address-parameters">
            <nvpair id="address-ip" name="ip" value="10.0.2.200"/>
            <nvpair id="address-netmask" name="cidr_netmask" value="24"/>
          </instance_attributes>
          <operations>
            <op id="address-monitor" name="monitor" interval="60s"/>
          </operations>
        </primitive>
      </group>
    </resources>
    <constraints>
      <rsc_location id="start-on-guest1" rsc="service" node="guest1" score="10"/>
    </constraints>
    <rsc_defaults>
      <meta_attributes id="resource-defaults">
        <nvpair id="no-failback" name="resource-stickiness" value="100"/>
      </meta_attributes>
    </rsc_defaults>
    <op_defaults>
      <meta_attributes id="operation-defaults">
        <nvpair id="operation-timeout" name="timeout" value="180s"/>
      </meta_attributes>
    </op_defaults>
  </configuration>
  <status/>
</cib>
